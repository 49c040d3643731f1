// The HTTP client of the admin commands. It retries requests while the edge is busy or unreachable.

import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { createToken } from '../client/create-token.ts'
import { quotaProblemOfResponse } from '../protocol/core/edge/budget/quota.ts'
import { CommandError } from './command-error.ts'
import { DEV_VARS, readDevVars } from './dev-vars.ts'

const LOOPBACK = ['localhost', '127.0.0.1', '[::1]']
const RESPONSE_TIMEOUT_MS = 120_000
/**
 * Maximum number of attempts for a failing request. Attempts that were rate limited do not count.
 */
const TRIES_MAX = 5
const RETRY_MS = 250

type Query = Readonly<Record<string, string | number | boolean | undefined>>

export const isLocal = ({ hostname }: URL) => LOOPBACK.includes(hostname)

/**
 * Parses the address of an edge, and makes its path end with a slash. If the address is invalid,
 * the error shows `example` as a hint.
 */
export function edgeUrl(text: string | undefined, example: string): URL {
  if (text !== undefined && /^https?:/.test(text) && URL.canParse(text)) {
    return new URL(text.replace(/\/*$/, '/'))
  }

  throw new CommandError(
    'This command needs the address of an edge, as in `connect()`.',
    `For example: ${example}`,
  )
}

/**
 * Returns a secret from the environment. If the edge runs on this machine, .dev.vars is the
 * fallback.
 */
function findSecret(edge: URL, name: string): string | undefined {
  return (
    process.env[name] ||
    (isLocal(edge) && existsSync(DEV_VARS) ? readDevVars('.')[name] : undefined)
  )
}

export const findAdminToken = (edge: URL) => findSecret(edge, 'ADMIN_TOKEN')

/**
 * Returns the `token` option for `connect()`. It uses the token in WAYPOST_TOKEN, or else signs
 * tokens with TOKEN_SECRET if it is known.
 */
export function tokenFor(edge: URL, network: string): { token?(): Promise<string> } {
  const token = process.env.WAYPOST_TOKEN
  if (token) {
    return { token: async () => token }
  }

  const secret = findSecret(edge, 'TOKEN_SECRET')
  return secret ? { token: () => createToken(secret, { networks: [network] }) } : {}
}

export class AdminApi {
  readonly url: URL
  readonly #token: string

  /** `usage` is an example of the command and its arguments, which error hints show. */
  constructor(edge: string | undefined, usage: string) {
    const example = `ADMIN_TOKEN=… npx waypost ${usage}`
    this.url = edgeUrl(edge, example)

    if (this.url.protocol === 'http:' && !isLocal(this.url)) {
      throw new CommandError(
        'The admin token must not be sent over an unencrypted connection.',
        'Use an address with https.',
      )
    }

    const token = findAdminToken(this.url)
    if (token === undefined) {
      throw new CommandError(
        'This command needs the admin token that the first deploy printed, or that `serve` saved in settings.env.',
        `For example: ${example}`,
      )
    }

    this.#token = token
  }

  async request<Answer>(
    method: string,
    path: string,
    query: Query,
    body?: string,
  ): Promise<Answer> {
    const url = new URL(path, this.url)
    for (const [name, value] of Object.entries(query)) {
      if (value !== undefined && value !== false) {
        url.searchParams.set(name, `${value}`)
      }
    }

    const headers = { Authorization: `Bearer ${this.#token}` }
    const send = () =>
      fetch(url, {
        method,
        headers,
        body: body ?? null,
        signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
      })

    return withRetries(this.url, send)
  }
}

/**
 * Sends a request with retries, and resolves to the JSON response. The request must be safe to
 * repeat.
 */
export async function withRetries<Answer>(
  edge: URL,
  send: () => Promise<Response>,
): Promise<Answer> {
  for (let failures = 0; ; ) {
    const response = await send().catch(() => undefined)
    const answer = response?.status === 204 ? {} : response && (await readJson(response))
    if (response?.ok && answer !== undefined) {
      return answer
    }

    const { code, message, retryAfterMs = RETRY_MS * 2 ** failures } = answer?.error ?? {}
    const status = response?.status ?? 500
    const isTransient =
      status >= 500
        ? status !== 501
        : response?.ok && response.headers.get('Content-Type')?.includes('json')
    if (status === 429 || (isTransient && ++failures < TRIES_MAX)) {
      await sleep(retryAfterMs)
    } else if (message !== undefined) {
      throw new CommandError(`The edge refused: ${message}.`, '', code)
    } else if (isTransient) {
      throw new CommandError(
        `${edge.origin} does not answer.`,
        'Check the address. Then run the command again.',
      )
    } else {
      throw new CommandError(
        `${edge.origin} has no Waypost edge at this path.`,
        'With a site, the edge is at /edge.',
      )
    }
  }
}

export const QUOTA_ADVICE =
  'Daily quotas reset at 00:00 UTC, and stored data counts until it expires. On the Workers Paid plan, raise BUDGET_SCALE: see "Budgets" in the Operations guide.'

export const quotaFailure = (problem: unknown) =>
  new CommandError(`The edge is out of quota: ${problem}.`, QUOTA_ADVICE)

/**
 * Resolves to undefined if the body is not JSON or is truncated. Throws if a quota is used up,
 * because a retry could not succeed for hours.
 */
export async function readJson(response: Response): Promise<ReturnType<typeof JSON.parse>> {
  const body = await response.text().catch(() => '')
  const json = await new Response(body).json().then(Object, () => undefined)
  const problem =
    json?.error?.code === 'quota'
      ? json.error.message
      : quotaProblemOfResponse(response.status, body)
  if (problem !== undefined) {
    throw quotaFailure(problem)
  }

  return json
}
