// `npx waypost deploy` publishes the site, its functions, the edge and the dashboard to the
// developer's Cloudflare account.

import { join } from 'node:path'
import { DEV_VARS, listAddedDevVars, newSecret } from '../dev-vars.ts'
import {
  findAuthDevVar,
  findAuthSetting,
  OPEN_TURN_RISK,
  productionSettings,
  refuseIfAuthIsOnlyLocal,
} from '../open-edge.ts'
import type { Project } from '../project.ts'
import { CommandError, say } from '../terminal.ts'
import { addDashboardToOwnWorker } from '../worker/assets.ts'
import { addEarlierReleases } from '../worker/site.ts'
import { writeWorker } from '../worker/worker-config.ts'
import { readWranglerConfig, type WranglerConfig } from '../worker/wrangler-config.ts'
import { setUpTurn } from './turn-setup.ts'
import { listSecrets, requireLogin, runDeploy, upload } from './wrangler.ts'

export interface DeployOptions {
  /** Builds the site and the Worker, but does not contact Cloudflare. */
  readonly isDryRun: boolean
  /** Deploys to a temporary account that wrangler creates, which needs no login. */
  readonly isTemporary: boolean
  /** Sets up Cloudflare's TURN service. */
  readonly withTurn: boolean
  /** Sets up TURN even on an open edge, where strangers can use it at the developer's expense. */
  readonly allowsTurnOnOpenEdge: boolean
}

/** Stands for the name of any secret in a command that we suggest. */
const SECRET_PLACEHOLDER = 'NAME'

/** Deploys the project. Without a `prebuiltFolder`, Vite builds the site. */
export async function deploy(
  project: Project,
  prebuiltFolder: string | undefined,
  options: DeployOptions,
): Promise<void> {
  if (options.withTurn && options.isTemporary) {
    throw new CommandError('--turn needs an account of your own.', 'Leave out --temporary.')
  }

  if (project.hasOwnWorker) {
    await deployOwnWorker(project, prebuiltFolder, options)
  } else {
    await deployGeneratedWorker(project, prebuiltFolder, options)
  }
}

async function deployOwnWorker(
  project: Project,
  prebuiltFolder: string | undefined,
  options: DeployOptions,
): Promise<void> {
  await prepareOwnAssets(project, prebuiltFolder)

  const config = await readWranglerConfig(project, project.wranglerConfigPath)
  const target = targetOf(config, options, {
    configFlags: [],
    nameFlags: [],
    assetFlags: prebuiltFolder === undefined ? [] : ['--assets', prebuiltFolder],
  })

  if (options.isDryRun) {
    dryRun(project, target, options)
  } else {
    await publish(project, target, options)
  }
}

/** Builds the site of an application's own Worker if necessary, and adds the dashboard to it. */
async function prepareOwnAssets(project: Project, prebuiltFolder: string | undefined) {
  if (prebuiltFolder !== undefined) {
    await addDashboardToOwnWorker(project, project.requireSiteFolder(prebuiltFolder))
  } else if (project.hasWorkerPlugin) {
    // A build with Cloudflare's plugin takes the dashboard as an input, so we add that first.
    await addDashboardToOwnWorker(project)
    await project.buildSite()
  } else {
    // Any other build empties the folder, so we add the dashboard afterwards.
    await project.buildSite()
    await addDashboardToOwnWorker(project)
  }
}

async function deployGeneratedWorker(
  project: Project,
  prebuiltFolder: string | undefined,
  options: DeployOptions,
): Promise<void> {
  const site = await project.buildStaticSite(prebuiltFolder)
  const workFolder = project.ensureWorkFolder('deploy')
  const { name, configPath, runtimeConfig } = await writeWorker(project, workFolder, site)

  const target = targetOf(runtimeConfig, options, {
    configFlags: ['--config', configPath],
    nameFlags: ['--name', name],
    assetFlags: [],
  })

  if (options.isDryRun) {
    dryRun(project, target, options)

    const edgePath = project.hasSiteOrFunctions(site) ? '/edge/' : '/'
    say(`\nA deploy would publish the Worker "${name}", with the edge at ${edgePath}`)
    return
  }

  // Tabs that are already open still need the files of earlier releases, so we publish those too.
  const release = addEarlierReleases(join(workFolder, 'site'), join(workFolder, 'releases'))
  await publish(project, target, options)
  release.record()
}

/** The flags for whatever wrangler would not find by itself. */
interface WorkerLocation {
  readonly configFlags: readonly string[]
  /** Identifies the Worker in the commands that we suggest to the user. */
  readonly nameFlags: readonly string[]
  readonly assetFlags: readonly string[]
}

/** The Worker that is being deployed, and the account that it goes to. */
interface Target extends WorkerLocation {
  readonly name: string
  readonly vars: Readonly<Record<string, unknown>>
  readonly accountId: string | undefined
  readonly accountFlags: readonly string[]
}

function targetOf(
  config: WranglerConfig,
  { isTemporary }: DeployOptions,
  location: WorkerLocation,
): Target {
  warnOfInvocationLogs(config)

  // As in wrangler, CLOUDFLARE_ENV selects one of the configuration's environments.
  const environment = config.env?.[process.env.CLOUDFLARE_ENV ?? ''] ?? config

  return {
    ...location,
    name: environment.name ?? config.name ?? 'edge',
    vars: { ...environment.vars },
    accountId: environment.account_id ?? config.account_id ?? process.env.CLOUDFLARE_ACCOUNT_ID,
    accountFlags: isTemporary ? ['--temporary'] : [],
  }
}

/** Returns the command with which the user can set a secret of this Worker. */
function setSecretCommand({ nameFlags, accountFlags }: Target, secret: string): string {
  return ['npx waypost wrangler secret put', secret, ...nameFlags, ...accountFlags].join(' ')
}

function dryRun(project: Project, target: Target, { withTurn }: DeployOptions): void {
  runDeploy(project, [...target.configFlags, ...target.assetFlags, '--dry-run'])

  warnOfLocalSecrets(project, [], setSecretCommand(target, SECRET_PLACEHOLDER))
  warnIfAuthIsOnlyLocal(project, target.vars)

  if (withTurn) {
    say('\nA dry run neither sets up nor checks TURN.')
  }
}

/** Checks the login and the settings, creates the missing secrets, and uploads the Worker. */
async function publish(project: Project, target: Target, options: DeployOptions): Promise<void> {
  const { vars, configFlags, accountFlags, assetFlags } = target
  const workerFlags = [...configFlags, ...accountFlags]

  if (options.isTemporary) {
    say("With --temporary, you accept Cloudflare's Terms of Service and Privacy Policy.")
  }

  const existingSecrets = listSecrets(project, workerFlags)
  const production = productionSettings(vars, existingSecrets)

  // Stop if the edge restricts access in development, but would admit everyone in production.
  refuseIfAuthIsOnlyLocal(
    project.folder,
    production,
    (secret) =>
      `Nothing was deployed. Run \`${setSecretCommand(target, secret)}\`, and deploy again.`,
  )

  const turn = options.withTurn
    ? await setUpTurn({
        workerName: target.name,
        accountId: target.accountId ?? findOnlyAccountId(project),
        vars,
        secrets: existingSecrets,
        allowsTurnOnOpenEdge: options.allowsTurnOnOpenEdge,
        env: process.env,
      })
    : undefined

  if (turn?.notice !== undefined) {
    say(turn.notice)
  }

  const secrets = { ...createMissingSecrets(existingSecrets, target), ...turn?.secrets }
  upload(project, [...workerFlags, ...assetFlags], secrets)

  say(COST_NOTICE)

  if (turn !== undefined) {
    say(
      `\n${turn.report}\nTo test it through the edge, run \`npx waypost doctor\` with its address.`,
    )
  }

  warnOfLocalSecrets(
    project,
    [...existingSecrets, ...Object.keys(turn?.secrets ?? {})],
    setSecretCommand(target, SECRET_PLACEHOLDER),
  )
  warnOfOpenEdge({ ...production, ...turn?.secrets }, setSecretCommand(target, 'TOKEN_SECRET'))
}

function findOnlyAccountId(project: Project): string | undefined {
  const accounts = requireLogin(project)
  return accounts.length === 1 ? accounts[0]?.id : undefined
}

function createMissingSecrets(existing: readonly string[], target: Target) {
  return {
    // The edge could generate this one, but each new isolate would then have to fetch it.
    PASS_SECRET: existing.includes('PASS_SECRET') ? undefined : newSecret(),
    ADMIN_TOKEN: existing.includes('ADMIN_TOKEN')
      ? undefined
      : newAdminToken(setSecretCommand(target, 'ADMIN_TOKEN')),
  }
}

/**
 * Generates an admin token and prints it before the upload, because a deploy can still fail after
 * it has stored the secrets.
 */
function newAdminToken(setTokenCommand: string): string | undefined {
  if (process.env.CI) {
    say(
      `Administration is off: a new admin token would end up in the log of this CI run. Deploy once from your own machine, or run: ${setTokenCommand}\n`,
    )
    return
  }

  const token = newSecret()
  say(
    `Your admin token is ${token}\nSave it now, because it is shown only once. It opens the dashboard's Administration page.\n` +
      `If this deploy fails before the upload, the next one prints another token. To replace a lost token: ${setTokenCommand}\n`,
  )

  return token
}

// ---- warnings -----------------------------------------------------------------------------------

// They are about costs and risky settings, and none of them stops a deploy.

/**
 * These numbers come from https://developers.cloudflare.com/durable-objects/platform/pricing/ in
 * December 2026.
 */
const COST_NOTICE = `
What this can cost
  A free account gives all its Workers together 100,000 requests, 100,000 Durable Object requests and 100,000 written rows a day.
  When one of these is used up, the edge fails until 00:00 UTC. A paid account is billed for the excess instead.
  Waypost limits what clients can store, but Cloudflare counts every request, even one that Waypost refuses.
  Only Cloudflare's own controls can limit that:
    Spending limits, on a paid account     https://developers.cloudflare.com/workers/platform/spend-management/
                                           https://developers.cloudflare.com/durable-objects/platform/spend-management/
    Rate limiting rules, on your domain    https://developers.cloudflare.com/waf/rate-limiting-rules/
  Spending limits do not cover stored data, or messages on open WebSockets. Rate limiting rules do not cover workers.dev.`

/** Warns if the deployed Worker's vars and secrets let everyone in without an access token. */
function warnOfOpenEdge(
  deployedVarsAndSecrets: Readonly<Record<string, unknown>>,
  setTokenSecretCommand: string,
): void {
  if (findAuthSetting(deployedVarsAndSecrets) !== undefined) {
    return
  }

  say(
    '\nWithout the secret TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, this edge is open: everyone can join its rooms,\n' +
      `store mail and documents on it, and use up its daily budgets. To close it: ${setTokenSecretCommand}\n` +
      'Then deploy again, which disconnects everyone who is still inside.',
  )

  if (deployedVarsAndSecrets.TURN_KEY_ID) {
    say(`While it is open, ${OPEN_TURN_RISK}.`)
  }
}

function warnOfInvocationLogs({ observability }: WranglerConfig): void {
  const { enabled, logs } = observability ?? {}
  const hasLogs = logs?.enabled ?? enabled
  if (hasLogs && logs?.invocation_logs !== false) {
    say(
      "Warning: Cloudflare's invocation logs are on, and will record your users' access tokens and passes.\n" +
        'Set observability.logs.invocation_logs to false in your wrangler configuration.\n',
    )
  }
}

/** Warns of secrets that the application has in development, but that the deployed Worker lacks. */
function warnOfLocalSecrets(
  project: Project,
  deployedSecretNames: readonly string[],
  setSecretCommand: string,
): void {
  const names = listAddedDevVars(project.folder).filter(
    (name) => !deployedSecretNames.includes(name),
  )
  if (names.length > 0) {
    say(
      `\nA deploy does not upload ${DEV_VARS}, which sets ${names.join(', ')}.\n` +
        `If the deployed Worker needs one of these, run: ${setSecretCommand}`,
    )
  }
}

/**
 * Warns if the edge requires access tokens in development, but may not once it is deployed. This is
 * for a dry run, which does not contact Cloudflare, and so knows only the Worker's vars.
 */
function warnIfAuthIsOnlyLocal(project: Project, vars: Readonly<Record<string, unknown>>): void {
  const name = findAuthDevVar(project.folder)
  if (name !== undefined && findAuthSetting(vars) === undefined) {
    say(
      `\nWarning: ${name} in ${DEV_VARS} closes this edge only in development.\n` +
        "A dry run cannot see the Worker's secrets. Without TOKEN_SECRET or TOKEN_JWKS_URL\n" +
        'among them, the edge would be open to everyone, so a real deploy will stop.',
    )
  }
}
