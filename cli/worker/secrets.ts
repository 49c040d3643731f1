// `npx waypost secrets` gives the Worker at Cloudflare those of the edge's secrets that it lacks.
// If the Worker does not exist yet, wrangler creates an empty one to hold them.

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { newSecret } from '../dev-vars.ts'
import { productionSettings, warnOfOpenEdge } from '../open-edge.ts'
import { CommandError, say } from '../terminal.ts'
import { setUpTurn } from './turn-setup.ts'
import { findOwnConfig, findWrangler, readWranglerConfig } from './wrangler-config.ts'

/** The options of the command, which ../commands.ts describes. */
export interface SecretsOptions {
  readonly env?: string
  readonly turn?: boolean
  readonly 'allow-open-turn'?: boolean
}

/** The edge could generate PASS_SECRET, but each new isolate would then have to fetch it. */
const ALWAYS_CREATED = ['PASS_SECRET', 'ADMIN_TOKEN']
const CREATED_IF_REQUIRED = ['TOKEN_SECRET', 'IDENTITY_SECRET']

export async function secrets(options: SecretsOptions, configPath = findOwnConfig()) {
  const { env = process.env.CLOUDFLARE_ENV ?? '' } = options
  const flags = ['--config', configPath, '--env', env]
  const config = readWranglerConfig(configPath)
  const environment = env === '' ? config : config.env?.[env]
  if (environment === undefined) {
    throw new CommandError(`${configPath} has no environment "${env}".`)
  }

  const { vars = {}, account_id = config.account_id, name = config.name ?? 'edge' } = environment
  const required = environment.secrets?.required ?? []
  const existing = listSecrets(flags)
  const wanted = [...ALWAYS_CREATED, ...CREATED_IF_REQUIRED.filter((key) => required.includes(key))]
  const values = chooseValues(wanted.filter((key) => !existing.includes(key)))
  const allNames = () => [...existing, ...Object.keys(values)]

  if (options.turn) {
    const turn = await setUpTurn({
      workerName: name,
      accountId: account_id ?? process.env.CLOUDFLARE_ACCOUNT_ID ?? findOnlyAccountId(),
      vars,
      secrets: allNames(),
      allowsTurnOnOpenEdge: options['allow-open-turn'] ?? false,
      env: process.env,
    })
    say(`${turn.notice ?? ''}${turn.report}`)
    Object.assign(values, turn.secrets)
  }

  store(values, flags)
  warnOfOpenEdge(productionSettings(vars, allNames()))

  const missing = new Set([...wanted, ...required].filter((key) => !allNames().includes(key)))
  for (const key of missing) {
    say(`${key} is still missing. Run: npx wrangler secret put ${key}${env && ` --env ${env}`}`)
  }
}

/** True if we generate the secret and its owner needs a copy, which Cloudflare never hands out. */
function mustShow(name: string): boolean {
  return ['ADMIN_TOKEN', ...CREATED_IF_REQUIRED].includes(name) && !process.env[name]
}

/** In CI, a secret that we would have to show is left out, because it would end up in the log. */
function chooseValues(names: readonly string[]): Record<string, string> {
  const safeNames = names.filter((name) => !(process.env.CI && mustShow(name)))
  return Object.fromEntries(safeNames.map((name) => [name, process.env[name] || newSecret()]))
}

function store(values: Readonly<Record<string, string>>, flags: readonly string[]): void {
  const names = Object.keys(values)
  if (names.length === 0) {
    say('There are no secrets to create.')
    return
  }

  // We show them first, because wrangler can still fail after Cloudflare has stored them.
  for (const name of names.filter(mustShow)) {
    say(`Save this now, because it is shown only once: ${name}=${values[name]}`)
  }

  runWrangler(['secret', 'bulk', ...flags], JSON.stringify(values))
  say(`Stored ${names.join(', ')}.`)
}

/** Throws if the names cannot be listed, because new secrets would overwrite those in use. */
function listSecrets(flags: readonly string[]): string[] {
  try {
    const list: { name: string }[] = JSON.parse(runWrangler(['secret', 'list', ...flags]))
    return list.map(({ name }) => name)
  } catch (error) {
    if (/Worker .* not found/.test((error as Error).message)) {
      return []
    }

    throw error
  }
}

function findOnlyAccountId(): string | undefined {
  const { accounts } = JSON.parse(runWrangler(['whoami', '--json']))
  return accounts.length === 1 ? accounts[0].id : undefined
}

function runWrangler(args: readonly string[], input = ''): string {
  const script = join(findWrangler(), 'bin', 'wrangler.js')
  const { status, stdout, stderr, error } = spawnSync(process.execPath, [script, ...args], {
    input,
    encoding: 'utf8',
    env: { ...process.env, WRANGLER_HIDE_BANNER: 'true' },
  })

  if (status !== 0) {
    // wrangler cannot offer to log in, because we capture its output.
    const hint = stderr?.includes('CLOUDFLARE_API_TOKEN') ? 'Or run `npx wrangler login`.' : ''
    throw new CommandError(`wrangler has failed.\n${error?.message ?? stderr}`, hint)
  }

  return stdout
}
