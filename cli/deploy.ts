// `npx waypost deploy` publishes the site, its functions, the edge and the dashboard to the
// developer's Cloudflare account.

import { join } from 'node:path'
import { CommandError } from './command-error.ts'
import {
  COST_NOTICE,
  warnOfInvocationLogs,
  warnOfLocalSecrets,
  warnOfOpenEdge,
  warnOfPossibleOpening,
} from './deploy-warnings.ts'
import { newSecret } from './dev-vars.ts'
import { addEarlierReleases } from './earlier-releases.ts'
import { productionSettings, refuseAccidentalOpening } from './open-edge.ts'
import { say } from './output.ts'
import type { Project } from './project.ts'
import { setUpTurn } from './turn-setup.ts'
import { addDashboardToOwnWorker, writeWorker } from './worker-config.ts'
import { listSecrets, requireLogin, runDeploy, upload } from './wrangler.ts'
import { readConfig } from './wrangler-config.ts'

export interface DeployOptions {
  /** Builds the site and the Worker, but does not contact Cloudflare. */
  readonly isDryRun: boolean
  /** Deploys to a temporary account that wrangler creates, which needs no login. */
  readonly isTemporary: boolean
  /** Sets up Cloudflare's TURN service. */
  readonly withTurn: boolean
  readonly allowsOpenTurn: boolean
}

/** Deploys the project. If no `folder` is given, Vite builds the site. */
export async function deploy(
  project: Project,
  folder: string | undefined,
  options: DeployOptions,
): Promise<void> {
  if (options.withTurn && options.isTemporary) {
    throw new CommandError('--turn needs an account of your own.', 'Leave out --temporary.')
  }

  const site = await siteToDeploy(project, folder)

  if (project.hasWorker) {
    await deployOwnWorker(project, folder, options)
  } else {
    await deployGeneratedWorker(project, site, options)
  }
}

async function deployOwnWorker(
  project: Project,
  folder: string | undefined,
  options: DeployOptions,
): Promise<void> {
  const target = {
    ...(await readTarget(project, undefined, options)),
    assetFlags: folder === undefined ? [] : ['--assets', folder],
  }

  if (options.isDryRun) {
    dryRun(project, target, options)
  } else {
    await publish(project, target, options)
  }
}

async function deployGeneratedWorker(
  project: Project,
  site: string | undefined,
  options: DeployOptions,
): Promise<void> {
  const workFolder = project.workFolder('deploy')
  const worker = await writeWorker(project, workFolder, site)
  const target = await readTarget(project, worker, options)

  if (options.isDryRun) {
    dryRun(project, target, options)

    const edgePath = project.hasSiteOrFunctions(site) ? '/edge/' : '/'
    say(`\nA deploy would publish the Worker "${worker.name}", with the edge at ${edgePath}`)
    return
  }

  // Tabs that are already open still need the files of earlier releases, so we publish those too.
  const release = addEarlierReleases(join(workFolder, 'site'), join(workFolder, 'releases'))
  await publish(project, target, options)
  release.record()
}

/** The Worker that is being deployed, and the flags that name it to wrangler. */
interface Target {
  readonly name: string
  readonly accountId: string | undefined
  readonly vars: Readonly<Record<string, unknown>>
  readonly workerFlags: readonly string[]
  readonly assetFlags: readonly string[]
  /** Returns the command with which the user can set a secret of this Worker. */
  commandToSet(secret: string): string
}

/** `generated` is the Worker that we wrote, if the application has none of its own. */
async function readTarget(
  project: Project,
  generated: { readonly name: string; readonly path: string } | undefined,
  { isTemporary }: DeployOptions,
): Promise<Target> {
  const config = await readConfig(project, generated?.path ?? project.wranglerConfig)
  warnOfInvocationLogs(config)

  // As in wrangler, CLOUDFLARE_ENV selects one of the configuration's environments.
  const environment = config.env?.[process.env.CLOUDFLARE_ENV ?? ''] ?? config

  const accountFlags = isTemporary ? ['--temporary'] : []
  const nameFlags = generated === undefined ? [] : ['--name', generated.name]
  const configFlags = generated === undefined ? [] : ['--config', generated.path]

  return {
    name: environment.name ?? config.name ?? 'edge',
    accountId: environment.account_id ?? config.account_id ?? process.env.CLOUDFLARE_ACCOUNT_ID,
    vars: { ...environment.vars },
    workerFlags: [...configFlags, ...accountFlags],
    assetFlags: [],
    commandToSet: (secret) =>
      ['npx waypost wrangler secret put', secret, ...nameFlags, ...accountFlags].join(' '),
  }
}

function dryRun(project: Project, target: Target, { withTurn }: DeployOptions): void {
  const flags = target.workerFlags.filter((flag) => flag !== '--temporary')
  runDeploy(project, [...flags, ...target.assetFlags, '--dry-run'])

  warnOfLocalSecrets(project, [], target.commandToSet('NAME'))
  warnOfPossibleOpening(project, target.vars)

  if (withTurn) {
    say('\nA dry run neither sets up nor checks TURN.')
  }
}

/** Checks the login and the settings, creates the missing secrets, and uploads the Worker. */
async function publish(project: Project, target: Target, options: DeployOptions): Promise<void> {
  const { vars, commandToSet } = target
  if (options.isTemporary) {
    say("With --temporary, you accept Cloudflare's Terms of Service and Privacy Policy.")
  }

  const accounts = options.isTemporary ? [] : requireLogin(project)
  const onlyAccountId = accounts.length === 1 ? accounts[0]?.id : undefined

  const existingSecrets = listSecrets(project, target.workerFlags)
  const production = productionSettings(vars, existingSecrets)

  // Stop if the edge restricts access in development, but would admit everyone in production.
  refuseAccidentalOpening(
    project.folder,
    production,
    (secret) => `Nothing was deployed. Run \`${commandToSet(secret)}\`, and deploy again.`,
  )

  const turn = options.withTurn
    ? await setUpTurn({
        workerName: target.name,
        accountId: target.accountId ?? onlyAccountId,
        vars,
        secrets: existingSecrets,
        allowsOpenEdge: options.allowsOpenTurn,
        env: process.env,
      })
    : undefined

  if (turn?.notice !== undefined) {
    say(turn.notice)
  }

  const secrets = { ...createMissingSecrets(existingSecrets, target), ...turn?.secrets }
  upload(project, [...target.workerFlags, ...target.assetFlags], secrets)

  say(COST_NOTICE)

  if (turn !== undefined) {
    say(
      `\n${turn.report}\nTo test it through the edge, run \`npx waypost doctor\` with its address.`,
    )
  }

  warnOfLocalSecrets(
    project,
    [...existingSecrets, ...Object.keys(turn?.secrets ?? {})],
    commandToSet('NAME'),
  )
  warnOfOpenEdge({ ...production, ...turn?.secrets }, commandToSet('TOKEN_SECRET'))
}

/**
 * Builds the site, unless it is already in `folder`. If the application has a Worker of its own,
 * this also adds the dashboard to it.
 */
async function siteToDeploy(
  project: Project,
  folder: string | undefined,
): Promise<string | undefined> {
  // With Cloudflare's plugin, the dashboard is an input of the build. Other builds would delete it.
  if (project.hasWorker && project.hasWorkerPlugin && folder === undefined) {
    await addDashboardToOwnWorker(project)
    return project.buildSite()
  }

  const site = folder === undefined ? await project.buildSite() : project.site(folder)
  if (project.hasWorker) {
    await addDashboardToOwnWorker(project, folder)
  }

  return site
}

function createMissingSecrets(existing: readonly string[], { commandToSet }: Target) {
  return {
    // The edge could generate this one, but each new isolate would then have to fetch it.
    PASS_SECRET: existing.includes('PASS_SECRET') ? undefined : newSecret(),
    ADMIN_TOKEN: existing.includes('ADMIN_TOKEN')
      ? undefined
      : newAdminToken(commandToSet('ADMIN_TOKEN')),
  }
}

/**
 * Generates an admin token and prints it before the upload, because a deploy can still fail after
 * it has stored the secrets.
 */
function newAdminToken(commandToSet: string): string | undefined {
  if (process.env.CI) {
    say(
      `Administration is off: a new admin token would end up in the log of this CI run. Deploy once from your own machine, or run: ${commandToSet}\n`,
    )
    return
  }

  const token = newSecret()
  say(
    `Your admin token is ${token}\nSave it now, because it is shown only once. It opens the dashboard's Administration page.\n` +
      `If this deploy fails before the upload, the next one prints another token. To replace a lost token: ${commandToSet}\n`,
  )

  return token
}
