// `npx waypost secrets --turn` gets a key for Cloudflare's TURN service, and tests it before the
// Worker starts to use it.

import { turnFinding } from '../../client/core/doctor/udp-checks.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import { TURN_API_BASE, turnCredentialsUrl } from '../../protocol/core/edge/turn.ts'
import { findAuthSetting, OPEN_TURN_RISK, productionSettings } from '../open-edge.ts'
import { CommandError } from '../terminal.ts'
import { testTurn } from '../turn.ts'

const ACCOUNT_API_BASE = 'https://api.cloudflare.com/client/v4'
const TIMEOUT_MS = 15_000
const TEST_CREDENTIALS_SECONDS = 300

const HOW_TO_GET_A_KEY =
  'Create a TURN key at https://dash.cloudflare.com/?to=/:account/calls, and try again with its id in the\n' +
  'environment variable TURN_KEY_ID and its token in TURN_KEY_API_TOKEN. Or set CLOUDFLARE_API_TOKEN to a\n' +
  'token that may edit both Workers and Realtime (formerly Calls).'

const CHECK_THE_KEY =
  "Check the key under Realtime in Cloudflare's dashboard, and delete it if you do not need it."

export interface TurnSetup {
  readonly workerName: string
  /** Undefined if the login has several accounts, and none is configured. */
  readonly accountId: string | undefined
  /** The Worker's plain settings. */
  readonly vars: Readonly<Record<string, unknown>>
  /** The names of the secrets that the Worker already has. */
  readonly secrets: readonly string[]
  readonly allowsTurnOnOpenEdge: boolean
  readonly env: Readonly<Record<string, string | undefined>>
}

interface TurnKey {
  readonly id: string
  readonly token: string
}

interface Reply<Body> {
  readonly ok: boolean
  readonly status: number
  readonly body: Body | undefined
}

interface KeyCreation {
  readonly result?: { readonly uid?: string; readonly key?: string; readonly secret?: string }
  readonly errors?: readonly { readonly message: string }[]
}

interface TurnSetupResult {
  /** The secrets to add to the Worker. */
  readonly secrets: Record<string, string>
  /** What to tell the user before the upload, which may fail. */
  readonly notice?: string | undefined
  readonly report: string
}

/**
 * Takes the key from the environment, or else keeps the Worker's, or else creates one. The key's id
 * is stored as a secret too, so that later deploys keep it without a change to any file.
 */
export async function setUpTurn(setup: TurnSetup): Promise<TurnSetupResult> {
  const { vars, secrets, env } = setup
  const production = productionSettings(vars, secrets)
  refuseUnsuitableEdge(setup, production)

  const keyFromEnv = findKeyInEnv(env)
  const workerHasKey = Boolean(production.TURN_KEY_ID && production.TURN_KEY_API_TOKEN)
  if (keyFromEnv === undefined && workerHasKey) {
    return { secrets: {}, report: 'The Worker keeps the TURN key that it already has.' }
  }

  if ('TURN_KEY_ID' in vars) {
    throw new CommandError(
      'Your wrangler configuration sets TURN_KEY_ID, so nothing was stored.',
      'Remove that setting, because --turn stores the id as a secret.',
    )
  }

  const key = keyFromEnv ?? (await createKey(setup))
  const servers = await requestCredentials(key, env)
  const result = await testTurn(servers)

  // A server that does not answer is only reported, because this network may block UDP.
  if (result.kind === 'refused') {
    throw new CommandError(
      `Cloudflare's server refuses the credentials of the TURN key ${key.id}, so nothing was stored.`,
      CHECK_THE_KEY,
    )
  }

  // We cannot delete the key after a failure, because the Worker may have stored it by then.
  const creationNotice = `Created the TURN key ${key.id}. If this command fails and the next run creates another key,\ndelete this one under Realtime in Cloudflare's dashboard.\n`
  return {
    notice: keyFromEnv === undefined ? creationNotice : undefined,
    secrets: { TURN_KEY_ID: key.id, TURN_KEY_API_TOKEN: key.token },
    report: `Cloudflare issues credentials for the TURN key ${key.id}.\nTURN from this machine: ${turnFinding(result).what}`,
  }
}

function refuseUnsuitableEdge(setup: TurnSetup, production: Record<string, unknown>): void {
  if (production.TURN_URLS) {
    throw new CommandError(
      'This edge has its own TURN servers in TURN_URLS, so nothing was stored.',
      'An edge can use only one provider. Remove that setting, or leave out --turn.',
    )
  }

  const isOpen = findAuthSetting(production) === undefined
  if (isOpen && !setup.allowsTurnOnOpenEdge) {
    throw new CommandError(
      `Nothing was stored. Without TOKEN_SECRET or TOKEN_JWKS_URL this edge is open, so\n${OPEN_TURN_RISK}.`,
      'Set one of them. If an `authorize` hook closes your edge, or if you accept the risk, add --allow-open-turn.',
    )
  }
}

function findKeyInEnv(env: TurnSetup['env']): TurnKey | undefined {
  const { TURN_KEY_ID: id, TURN_KEY_API_TOKEN: token } = env
  if (id && token) {
    return { id, token }
  }

  if (id || token) {
    const missing = id ? 'TURN_KEY_API_TOKEN' : 'TURN_KEY_ID'
    throw new CommandError(`${missing} is not set, so nothing was stored.`, HOW_TO_GET_A_KEY)
  }

  return undefined
}

/** `wrangler login` has no scope for TURN keys, so this needs an API token. */
async function createKey({ env, accountId, workerName }: TurnSetup): Promise<TurnKey> {
  if (!env.CLOUDFLARE_API_TOKEN) {
    throw new CommandError(
      "wrangler's login cannot create a TURN key, so nothing was stored.",
      HOW_TO_GET_A_KEY,
    )
  }

  if (accountId === undefined) {
    throw new CommandError(
      'It is unclear in which account to create the TURN key, so nothing was stored.',
      'Add account_id to your wrangler configuration, or set CLOUDFLARE_ACCOUNT_ID.',
    )
  }

  const base = env.CLOUDFLARE_API_BASE_URL ?? ACCOUNT_API_BASE
  const { status, body } = await post<KeyCreation>(
    `${base}/accounts/${accountId}/calls/turn_keys`,
    env.CLOUDFLARE_API_TOKEN,
    { name: `waypost-${workerName}` },
  )

  // The API's reference calls the token `key`, but the live API is reported to call it `secret`
  // (github.com/pulumi/pulumi-cloudflare/issues/1674).
  const id = body?.result?.uid
  const token = body?.result?.key ?? body?.result?.secret
  if (!id || !token) {
    const cause = body?.errors?.[0]?.message ?? `status ${status}`
    throw new CommandError(
      `Cloudflare returned no TURN key (${cause}), so nothing was stored.`,
      HOW_TO_GET_A_KEY,
    )
  }

  return { id, token }
}

/** Asks for credentials as the edge will. A closed edge would not give us any without a token. */
async function requestCredentials(key: TurnKey, env: TurnSetup['env']): Promise<IceServer[]> {
  const base = env.CLOUDFLARE_TURN_API_BASE_URL ?? TURN_API_BASE
  const url = turnCredentialsUrl(base, key.id)
  const { ok, status, body } = await post<{ iceServers?: IceServer[] }>(url, key.token, {
    ttl: TEST_CREDENTIALS_SECONDS,
    customIdentifier: 'waypost-deploy',
  })

  if (!ok || !Array.isArray(body?.iceServers)) {
    throw new CommandError(
      `Cloudflare issued no credentials for the TURN key ${key.id} (status ${status}), so nothing was stored.`,
      CHECK_THE_KEY,
    )
  }

  return body.iceServers
}

async function post<Body>(url: string, token: string, content: object): Promise<Reply<Body>> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' },
    body: JSON.stringify(content),
    redirect: 'manual',
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((error: Error) => {
    const { origin } = new URL(url)
    throw new CommandError(`No answer from ${origin} (${error.message}), so nothing was stored.`)
  })

  // The caller reports the status of a response that is not JSON.
  const body = (await response.json().catch(() => undefined)) as Body | undefined
  return { ok: response.ok, status: response.status, body }
}
