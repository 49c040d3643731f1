// `npx waypost deploy` publishes the site, its functions, the edge and the dashboard to the
// developer's Cloudflare account.

import { spawnSync } from 'node:child_process'
import { rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { CommandError } from './command-error.ts'
import {
  closingDevVar,
  closingSetting,
  DEV_VARS,
  newSecret,
  ownDevVars,
  refuseAccidentalOpening,
} from './dev-vars.ts'
import type { Project } from './project.ts'
import { addDashboardToOwnWorker, readConfig, type Settings, writeWorker } from './worker-config.ts'

/**
 * These numbers come from https://developers.cloudflare.com/durable-objects/platform/pricing/ in
 * December 2026.
 */
const LIMITS = `
What this can cost
  A free account gives all its Workers together 100,000 requests, 100,000 Durable Object requests and 100,000 written rows a day.
  When one of these is used up, the edge fails until 00:00 UTC. A paid account is billed for the excess instead.
  Waypost limits what clients can store, but Cloudflare counts every request, even one that Waypost refuses.
  Only Cloudflare's own controls can limit that:
    Spending limits, on a paid account     https://developers.cloudflare.com/workers/platform/spend-management/
                                           https://developers.cloudflare.com/durable-objects/platform/spend-management/
    Rate limiting rules, on your domain    https://developers.cloudflare.com/waf/rate-limiting-rules/
  Spending limits do not cover stored data, or messages on open WebSockets. Rate limiting rules do not cover workers.dev.`

const say = (text: string) => void process.stdout.write(`${text}\n`)

export interface DeployOptions {
  /** Builds the site and the Worker, but does not contact Cloudflare. */
  readonly isDryRun: boolean
  /** Deploys to a temporary account that wrangler creates, which needs no login. */
  readonly isTemporary: boolean
}

/** Deploys the project. If no `folder` is given, Vite builds the site. */
export async function deploy(
  project: Project,
  folder: string | undefined,
  { isDryRun, isTemporary }: DeployOptions,
): Promise<void> {
  const site = await siteToDeploy(project, folder)
  const worker = project.hasWorker
    ? undefined
    : await writeWorker(project, project.workFolder('deploy'), site)
  const config = worker === undefined ? [] : ['--config', worker.path]
  const assets = project.hasWorker && folder !== undefined ? ['--assets', folder] : []
  const options = [...config, ...assets]
  const settings = await readConfig(project, worker?.path ?? project.wranglerConfig)
  const { vars } = settings.env?.[process.env.CLOUDFLARE_ENV ?? ''] ?? settings
  warnOfInvocationLogs(settings)

  const account = isTemporary ? ['--temporary'] : []
  const name = worker === undefined ? [] : ['--name', worker.name]
  const commandToSet = (secret: string) =>
    ['npx waypost wrangler secret put', secret, ...name, ...account].join(' ')

  if (isDryRun) {
    run(project, ['deploy', ...options, '--dry-run'])
    warnOfLocalSecrets(project, [], commandToSet('NAME'))
    warnOfPossibleOpening(project, { ...vars })
    if (worker === undefined) return
    const edge = (site ?? project.functions) === undefined ? '/' : '/edge/'
    return say(`\nA deploy would publish the Worker "${worker.name}", with the edge at ${edge}`)
  }

  if (isTemporary) {
    say("With --temporary, you accept Cloudflare's Terms of Service and Privacy Policy.")
  } else {
    requireLogin(project)
  }

  const known = knownSecrets(project, [...config, ...account])
  const production = { ...vars, ...Object.fromEntries(known.map((secret) => [secret, true])) }
  refuseAccidentalOpening(
    project.folder,
    production,
    (secret) => `Nothing was deployed. Run \`${commandToSet(secret)}\`, and deploy again.`,
  )

  const secrets = {
    // The edge could generate this one, but each new isolate would then have to fetch it.
    PASS_SECRET: known.includes('PASS_SECRET') ? undefined : newSecret(),
    ADMIN_TOKEN: known.includes('ADMIN_TOKEN')
      ? undefined
      : newAdminToken(commandToSet('ADMIN_TOKEN')),
  }
  upload(project, [...options, ...account], secrets)

  say(LIMITS)
  warnOfLocalSecrets(project, known, commandToSet('NAME'))
  if (closingSetting(production) === undefined)
    say(
      '\nWithout the secret TOKEN_SECRET, TOKEN_JWKS_URL or an `authorize` hook, this edge is open: everyone can join its rooms,\n' +
        `store mail and documents on it, and use up its daily budgets. To close it: ${commandToSet('TOKEN_SECRET')}\n` +
        'Then deploy again, which disconnects everyone who is still inside.',
    )
}

/** Builds the site, unless it is already in `folder`. An own Worker gets its dashboard here. */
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

function warnOfInvocationLogs({ observability }: Settings): void {
  const { enabled, logs } = observability ?? {}
  if ((logs?.enabled ?? enabled) && logs?.invocation_logs !== false)
    say(
      "Warning: Cloudflare's invocation logs are on, and will record your users' access tokens and passes.\n" +
        'Set observability.logs.invocation_logs to false in your wrangler configuration.\n',
    )
}

/**
 * An application that works locally would otherwise lose its secrets without notice. `known` are
 * those that the Worker already has.
 */
function warnOfLocalSecrets(project: Project, known: readonly string[], command: string): void {
  const names = ownDevVars(project.folder).filter((name) => !known.includes(name))
  if (names.length > 0)
    say(
      `\nA deploy does not upload ${DEV_VARS}, which sets ${names.join(', ')}.\n` +
        `If the deployed Worker needs one of these, run: ${command}`,
    )
}

/** A dry run does not contact Cloudflare, so it can only warn of what a deploy would refuse. */
function warnOfPossibleOpening(project: Project, vars: Readonly<Record<string, unknown>>): void {
  const name = closingDevVar(project.folder)
  if (name !== undefined && closingSetting(vars) === undefined) {
    say(
      `\nWarning: ${name} in ${DEV_VARS} closes this edge only in development.\n` +
        "A dry run cannot see the Worker's secrets. Without TOKEN_SECRET or TOKEN_JWKS_URL\n" +
        'among them, the edge would be open to everyone, so a real deploy will stop.',
    )
  }
}

function requireLogin(project: Project): void {
  if (wrangler(project, ['whoami', '--json'], 'pipe').status === 0) return
  throw new CommandError(
    'You are not logged in to Cloudflare.',
    'Run `npx waypost wrangler login`, or set CLOUDFLARE_API_TOKEN. You can start with a free account, or try `--temporary` without one.',
  )
}

/**
 * Returns the names of the Worker's secrets. It throws if they cannot be listed, because generating
 * new secrets would overwrite those in use.
 */
function knownSecrets(project: Project, config: readonly string[]): readonly string[] {
  const { status, stdout, stderr } = wrangler(project, ['secret', 'list', ...config], 'pipe')
  if (status === 0) return (JSON.parse(stdout) as { name: string }[]).map(({ name }) => name)
  if (/Worker .* not found/.test(stderr)) return []
  // wrangler cannot prompt the user to choose an account, because we capture its output.
  if (stderr.includes('More than one account'))
    throw new CommandError(
      `Your login has several Cloudflare accounts:\n${stderr.match(/^.*`[\da-f]{32}`/gm)?.join('\n')}`,
      'Choose one: put account_id = "…" at the top of wrangler.toml, or set CLOUDFLARE_ACCOUNT_ID.',
    )
  throw new CommandError(`Could not list the Worker's secrets, so nothing was deployed.\n${stderr}`)
}

/**
 * Generates an admin token and prints it before the upload, because a deploy can still fail after
 * it has stored the secrets.
 */
function newAdminToken(commandToSet: string): string | undefined {
  if (process.env.CI)
    return void say(
      `Administration is off: a new admin token would end up in the log of this CI run. Deploy once from your own machine, or run: ${commandToSet}\n`,
    )
  const token = newSecret()
  say(
    `Your admin token is ${token}\nSave it now, because it is shown only once. It opens the dashboard's Administration page.\n` +
      `If this deploy fails before the upload, the next one prints another token. To replace a lost token: ${commandToSet}\n`,
  )
  return token
}

/** The secrets are uploaded together with the code, so the edge never runs without them. */
function upload(
  project: Project,
  options: readonly string[],
  secrets: Record<string, string | undefined>,
): void {
  if (!Object.values(secrets).some(Boolean)) return run(project, ['deploy', ...options])
  const file = join(project.workFolder('deploy'), 'secrets.json')
  writeFileSync(file, JSON.stringify(secrets), { mode: 0o600 })
  try {
    run(project, ['deploy', ...options, '--secrets-file', file])
  } finally {
    rmSync(file, { force: true })
  }
}

function run(project: Project, args: readonly string[]): void {
  if (wrangler(project, args, 'inherit').status !== 0)
    throw new CommandError('The deploy failed.', 'See the output above for the cause.')
}

export function wrangler(project: Project, args: readonly string[], output: 'inherit' | 'pipe') {
  const folder = dirname(project.resolve('wrangler/package.json'))
  return spawnSync(process.execPath, [join(folder, 'bin', 'wrangler.js'), ...args], {
    cwd: project.folder,
    stdio: ['inherit', output, output],
    encoding: 'utf8',
    env: { ...process.env, WRANGLER_HIDE_BANNER: 'true' },
  })
}
