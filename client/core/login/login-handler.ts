// Reads the answers of the application's login handler, which come from `backend.authorize()`.

import type {
  LoginFailure,
  LoginGrant,
  LoginRefusal,
  LoginRequest,
} from '../../../protocol/core/access/login.ts'
import { REVOCATION_TIMEOUT_MS } from '../../../protocol/core/access/revocation.ts'
import { isTemporaryError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import { type Auth, type SentRequest, sendRequest } from './login-request.ts'

const CHECK_ROUTE_HINT = 'Check the route that `auth` names. It must accept POST.'

/** `done` confirms a sign-out, whereas `signed-out` means that nobody was logged in. */
export type LoginAnswer = LoginGrant | 'done' | 'signed-out'

export function checkAuth(auth: Auth): void {
  const base = typeof location === 'undefined' ? undefined : location.href
  const isUrl = typeof auth === 'string' && URL.canParse(auth, base)
  if (!isUrl && typeof auth !== 'function') {
    throw new TypeError('createClient: auth must be a function or a URL, which in Node is absolute')
  }
}

/**
 * Rejects with `not-allowed` if the server refuses or redirects the request, with `misconfigured`
 * if the edge refuses the server, and with `rate-limited`, `quota` or `edge-unreachable` after any
 * other failure, which callers take to be temporary.
 */
export function callLoginHandler(
  auth: Auth,
  request: LoginRequest,
  callerSignal?: AbortSignal,
): Promise<LoginAnswer> {
  const changesKeys = request.action === 'replace' || request.action === 'sign-out-everywhere'
  const timeoutMs = changesKeys ? REVOCATION_TIMEOUT_MS : undefined
  return awaitAnswer(sendRequest(auth, request, callerSignal, timeoutMs))
}

/**
 * Caches the parsed answer to each request. A response body can be read only once, but both
 * login.ts and early-storage.ts wait for the answer to the first request.
 */
const answers = new WeakMap<Promise<Response>, Promise<LoginAnswer>>()

/**
 * Waits for the answer to a request that has been sent. Rejects in the same ways as a new request.
 */
export async function awaitAnswer(request: SentRequest): Promise<LoginAnswer> {
  const { response: pendingResponse, signal: timeoutOrCancel, callerSignal } = request
  const answer = answers.get(pendingResponse) ?? readAnswer(pendingResponse, timeoutOrCancel)
  answers.set(pendingResponse, answer)

  try {
    return await answer
  } catch (cause) {
    throw cause instanceof WaypostError ? cause : handlerError(cause)
  } finally {
    // If the caller has cancelled, its reason takes precedence over both an answer and a failure.
    callerSignal?.throwIfAborted()
  }
}

/**
 * Returns true if, after this error from the handler, the client may start offline as the device's
 * last user. That is allowed if the handler has failed or timed out, but not if it has refused.
 * An error that is not a `WaypostError`, such as the caller's reason for cancelling, is no refusal.
 */
export function allowsOfflineStart(error: unknown): boolean {
  return !(error instanceof WaypostError) || isTemporaryError(error)
}

/**
 * Like `orAborted`, but a response that has already arrived counts even if the signal has fired.
 */
function responseUnlessAborted(pending: Promise<Response>, signal: AbortSignal): Promise<Response> {
  // If both promises have settled, `race` picks the first.
  return Promise.race([pending, orAborted(pending, signal)])
}

async function readAnswer(pending: Promise<Response>, signal: AbortSignal): Promise<LoginAnswer> {
  // The request may time out because only its body is late. A refusal needs no body.
  const response = await responseUnlessAborted(pending, signal)
  const { ok, status } = response

  if (status === 204) {
    return 'done'
  }

  if (status === 401) {
    return 'signed-out'
  }

  if (status === 403) {
    // The body only adds detail, so the refusal counts even if we cannot read it.
    const refusal = await readJson(response, signal).catch(() => undefined)
    throw userRefusedError(refusal as Partial<LoginRefusal> | undefined)
  }

  if (status === 429) {
    // Something in front of the handler may have sent this, with another body.
    const body = await readJson(response, signal).catch(() => undefined)
    const retryAfterMs = Number((body as { retryAfterMs?: unknown } | undefined)?.retryAfterMs)
    throw new WaypostError('rate-limited', 'this login has asked the login handler too often', {
      retryAfterMs: retryAfterMs || Number(response.headers.get('Retry-After')) * 1_000 || 1_000,
    })
  }

  if (status >= 500) {
    // The body explains a failure of the edge. Any other server error has only its status.
    const failure = await readJson(response, signal).catch(() => undefined)
    const { code, message, hint } = (failure ?? {}) as Partial<LoginFailure>
    if (message && (code === 'misconfigured' || code === 'edge-unreachable' || code === 'quota')) {
      throw new WaypostError(code, message, { hint })
    }
  }

  if (!ok) {
    throw unexpectedStatusError(response)
  }

  const body = (await readJson(response, signal)) as Partial<LoginGrant> | undefined
  if (![body?.token, body?.userId, body?.network].every((field) => typeof field === 'string')) {
    throw new Error('its response is not that of `backend.authorize()`')
  }

  return body as LoginGrant
}

/** Resolves to undefined if the body is not JSON, and rejects if it does not arrive in full. */
async function readJson(response: Response, signal: AbortSignal): Promise<unknown> {
  const text = await orAborted(response.text(), signal)
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

function userRefusedError(refusal: Partial<LoginRefusal> | undefined): WaypostError {
  const problem = refusal?.message ?? 'the login handler refused this user'
  return new WaypostError('not-allowed', problem, {
    hint: refusal?.hint ?? 'Check what your route does before it calls `backend.authorize()`.',
  })
}

function unexpectedStatusError({ type, status }: Response): WaypostError {
  // A browser hides the status of a redirect.
  const isRedirect = type === 'opaqueredirect' || (status >= 300 && status < 400)
  if (isRedirect) {
    return new WaypostError('not-allowed', 'the login handler answered with a redirect', {
      hint: 'If nobody is logged in, answer 401 instead of redirecting to your login page. Otherwise, give `auth` the final URL.',
    })
  }

  const hint = status >= 500 ? "Look for the cause in your server's log." : CHECK_ROUTE_HINT
  return new WaypostError('edge-unreachable', `the login handler answered ${status}`, { hint })
}

function handlerError(cause: unknown): WaypostError {
  // If the device has no network, the login handler is not to blame, so we report that the device
  // is offline.
  if (globalThis.navigator?.onLine === false) {
    return new WaypostError('edge-unreachable', 'this device is offline', { cause })
  }

  const why = cause instanceof Error ? cause.message : cause
  return new WaypostError('edge-unreachable', `the login handler failed: ${why}`, {
    cause,
    hint: CHECK_ROUTE_HINT,
  })
}
