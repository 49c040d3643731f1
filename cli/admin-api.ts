// The HTTP client of the admin commands. It checks the edge's address, finds the secrets for it,
// and sends requests with the admin token.

import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { outOfQuota } from '../client/core/doctor/request.ts'
import { createToken } from '../client/core/login/create-token.ts'
import { unlessThrown } from '../protocol/core/base/formats/parsing.ts'
import { findQuotaProblemInResponse } from '../protocol/core/edge/allowance/quota.ts'
import { DEV_VARS, readDevVars } from './dev-vars.ts'
import { CommandError } from './terminal.ts'

const LOOPBACK_HOSTS = ['localhost', '127.0.0.1', '[::1]']
const RESPONSE_TIMEOUT_MS = 120_000

type Query = Readonly<Record<string, string | number | boolean | undefined>>

export const isLocal = ({ hostname }: URL) => LOOPBACK_HOSTS.includes(hostname)

/**
 * Parses the address of an edge, and makes its path end with a slash. If the address is invalid,
 * the error shows `example` as a hint.
 */
export function edgeUrl(text: string | undefined, example: string): URL {
  if (text !== undefined && /^https?:/.test(text) && URL.canParse(text)) {
    return new URL(text.replace(/\/*$/, '/'))
  }

  throw new CommandError(
    'This command needs the address of an edge, as in `createClient()`.',
    `For example: ${example}`,
  )
}

/**
 * Returns a secret from the environment. If the edge runs on this machine, .dev.vars is the
 * fallback.
 */
function findSecret(edge: URL, name: string): string | undefined {
  if (process.env[name]) {
    return process.env[name]
  }

  return isLocal(edge) && existsSync(DEV_VARS) ? readDevVars('.')[name] : undefined
}

export const findAdminToken = (edge: URL) => findSecret(edge, 'ADMIN_TOKEN')

/**
 * Returns the `token` option for `createClient()`. It uses the token in WAYPOST_TOKEN, or else
 * signs tokens with TOKEN_SECRET if it is known.
 */
export function tokenOption(edge: URL, network: string): { token?(): Promise<string> } {
  const token = process.env.WAYPOST_TOKEN
  if (token) {
    return { token: async () => token }
  }

  const secret = findSecret(edge, 'TOKEN_SECRET')
  return secret ? { token: () => createToken(secret, { network }) } : {}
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
        'This command needs the admin token that `waypost secrets` printed, or that `serve` saved in settings.env.',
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

// ---- retries ------------------------------------------------------------------------------------

// Repeats an admin command's request while the edge is busy or unreachable. A failure that no retry
// can fix becomes a CommandError, which tells the user what to do.

/**
 * Maximum number of attempts for a failing request. Attempts that were rate limited do not count.
 */
const ATTEMPTS_MAX = 5
/** A proxy or firewall may refuse us without saying for how long. These attempts span a minute. */
const UNEXPLAINED_REFUSALS_MAX = 9
const RETRY_MS = 250

type Wait = (ms: number) => Promise<unknown>

interface ResponseBody {
  readonly error?: {
    readonly code?: string
    readonly message?: string
    readonly retryAfterMs?: number
  }
}

/** How one attempt at a request has ended. `retryAfterMs` is the wait that the edge asks for. */
type Attempt =
  | { readonly kind: 'succeeded'; readonly body: unknown }
  | { readonly kind: 'rate-limited'; readonly retryAfterMs: number | undefined }
  | {
      readonly kind: 'failed'
      readonly error: CommandError
      readonly isTransient: boolean
      readonly retryAfterMs?: number | undefined
    }

/** Reads a response, and decides how the attempt has ended. */
type Judge = (response: Response) => Promise<Attempt>

/**
 * Sends a request with retries, and resolves to the JSON response. The request must be safe to
 * repeat.
 */
export function withRetries<Answer>(
  edge: URL,
  send: () => Promise<Response>,
  wait: Wait = sleep,
): Promise<Answer> {
  const judge: Judge = (response) => judgeJson(edge, response)
  return retry(edge, send, judge, wait)
}

/** Like `withRetries`, for a binary response. Resolves to undefined if there is nothing there. */
export function downloadWithRetries(
  edge: URL,
  send: () => Promise<Response>,
): Promise<Uint8Array | undefined> {
  const judge = async (response: Response): Promise<Attempt> => {
    if (response.status === 404) {
      await response.body?.cancel()
      return { kind: 'succeeded', body: undefined }
    }

    return response.ok
      ? { kind: 'succeeded', body: new Uint8Array(await response.arrayBuffer()) }
      : judgeJson(edge, response)
  }

  return retry(edge, send, judge, sleep)
}

async function retry<Answer>(
  edge: URL,
  send: () => Promise<Response>,
  judge: Judge,
  wait: Wait,
): Promise<Answer> {
  let failures = 0
  let unexplainedRefusals = 0

  for (;;) {
    const attempt = await sendOnce(edge, send, judge)
    if (attempt.kind === 'succeeded') {
      return attempt.body as Answer
    }

    const waitMs = attempt.retryAfterMs ?? RETRY_MS * 2 ** (failures + unexplainedRefusals)

    if (attempt.kind === 'failed') {
      failures++
      if (!attempt.isTransient || failures === ATTEMPTS_MAX) {
        throw attempt.error
      }
    }

    // If a rate limit says how long to wait, we keep trying. Otherwise, we give up eventually.
    if (attempt.kind === 'rate-limited' && attempt.retryAfterMs === undefined) {
      unexplainedRefusals++
      if (unexplainedRefusals === UNEXPLAINED_REFUSALS_MAX) {
        throw noAnswerError(edge, 'status 429')
      }
    }

    await wait(waitMs)
  }
}

async function sendOnce(edge: URL, send: () => Promise<Response>, judge: Judge): Promise<Attempt> {
  try {
    return await judge(await send())
  } catch (error) {
    // `readJson` throws a CommandError if the edge has used up a quota. We do not retry that.
    if (error instanceof CommandError) {
      throw error
    }

    // `fetch` says only "fetch failed", and has the reason in `cause`.
    const { message, cause } = error as Error & { readonly cause?: { readonly code?: string } }
    return { kind: 'failed', error: noAnswerError(edge, cause?.code ?? message), isTransient: true }
  }
}

async function judgeJson(edge: URL, response: Response): Promise<Attempt> {
  const body = await readJson(response)
  if (response.ok && body !== undefined) {
    return { kind: 'succeeded', body }
  }

  const retryAfterMs = body?.error?.retryAfterMs
  if (response.status === 429) {
    return { kind: 'rate-limited', retryAfterMs }
  }

  const error = explainFailure(edge, response, body)
  return { kind: 'failed', error, isTransient: isTransient(response), retryAfterMs }
}

/** True if a retry may help. The response has either failed or had no valid body. */
function isTransient(response: Response): boolean {
  if (response.status >= 500) {
    // 501 means that the edge lacks the feature, which no retry changes.
    return response.status !== 501
  }

  // A successful response that claims to be JSON must have been cut short.
  return response.ok && response.headers.get('Content-Type')?.includes('json') === true
}

function explainFailure(edge: URL, response: Response, body: ResponseBody | undefined) {
  const { code, message } = body?.error ?? {}
  if (message !== undefined) {
    return new CommandError(`The edge refused: ${message}.`, '', code)
  }

  if (isTransient(response)) {
    return noAnswerError(edge, response.ok ? 'incomplete response' : `status ${response.status}`)
  }

  return new CommandError(
    `${edge.origin} has no Waypost edge at this path.`,
    'With a site, the edge is at /edge.',
  )
}

function noAnswerError(edge: URL, reason: string): CommandError {
  return new CommandError(
    `${edge.origin} does not answer (${reason}).`,
    'Check the address. Then run the command again.',
  )
}

/**
 * Resolves to undefined if the body is not JSON or is truncated. Throws if a quota is used up,
 * because a retry could not succeed for hours.
 */
async function readJson(response: Response): Promise<ResponseBody | undefined> {
  if (response.status === 204) {
    return {}
  }

  const text = await response.text().catch(() => '')
  const body: ResponseBody | undefined = unlessThrown(() => JSON.parse(text))

  // The edge reports a used-up quota as JSON, but Cloudflare answers with an error page of its own.
  const quotaProblem =
    body?.error?.code === 'quota'
      ? body.error.message
      : findQuotaProblemInResponse(response.status, text)
  if (quotaProblem !== undefined) {
    const { what, advice } = outOfQuota(quotaProblem)
    throw new CommandError(what, advice)
  }

  return body
}
