// Sends a request to the *login handler*, the application's route that says who is logged in. This
// file is part of the first script that a page loads, so that the first request is under way while
// login-handler.ts, which reads the answers, is still downloading.

import type { LoginRequest } from '../../../protocol/core/access/login.ts'
import type { ConnectOptions } from '../api.ts'

export type Auth = NonNullable<ConnectOptions['auth']>

/**
 * Timeout for the handler's answer, so that a request that hangs cannot stop a socket from
 * reconnecting.
 */
const ANSWER_TIMEOUT_MS = 15_000

/** How long a device waits for the handler before it starts offline, as its last user. */
const OFFLINE_AFTER_MS = 5_000

export interface SentRequest {
  readonly response: Promise<Response>
  /** Aborts when `cancel` does, or when the request times out. */
  readonly signal: AbortSignal
  /** The caller's own signal. */
  readonly cancel: AbortSignal | undefined
}

export function sendRequest(
  auth: Auth,
  request: LoginRequest,
  cancel?: AbortSignal,
  timeoutMs = ANSWER_TIMEOUT_MS,
): SentRequest {
  // The timeout goes through a controller of our own, so that `stopTimeout` can disarm it.
  const timeout = AbortSignal.timeout(timeoutMs)
  const overdue = new AbortController()
  timeout.onabort = () => overdue.abort(timeout.reason)

  const signal = cancel ? AbortSignal.any([cancel, overdue.signal]) : overdue.signal
  const init = {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(request),
    redirect: 'manual' as const,
    signal,
  }

  const send = async () => (typeof auth === 'string' ? fetch(auth, init) : auth(init))
  const response = send()

  // The code that reads the answer may load only after the timeout. So we download a copy of the
  // body now, and disarm the timeout once that has finished. `awaitAnswer` reports any failure.
  const stopTimeout = () => {
    timeout.onabort = null
  }
  response.then((arrived) => arrived.clone().arrayBuffer()).then(stopTimeout, stopTimeout)

  return { response, signal, cancel }
}

export interface FirstRequest extends SentRequest {
  /** The user who was last logged in on this device, if there is one. */
  readonly lastUserId: string | undefined
}

/** Asks who is logged in. */
export function sendFirstRequest(
  auth: Auth,
  { secret, replace, signal }: ConnectOptions,
  lastUserId: string | undefined,
): FirstRequest {
  // On a device where nobody has logged in before, we will probably need the secret from which the
  // user's identity is derived. Asking for it now saves a request.
  const isNewDevice = lastUserId === undefined
  const wantsSecret = isNewDevice && secret === undefined && replace?.identity !== true
  const timeoutMs = isNewDevice ? ANSWER_TIMEOUT_MS : OFFLINE_AFTER_MS

  return { ...sendRequest(auth, { action: 'connect', wantsSecret }, signal, timeoutMs), lastUserId }
}

/**
 * Like `sendFirstRequest`, but reads the last user from `localStorage`. Returns undefined outside a
 * page, where that user is stored elsewhere and the code to read it has yet to load.
 */
export function sendFirstRequestOfPage(
  auth: Auth,
  options: ConnectOptions,
): FirstRequest | undefined {
  const storage = pageStorage()
  if (!storage) {
    return undefined
  }

  const lastUserId = storage.getItem(lastUserKey(auth)) ?? undefined
  return sendFirstRequest(auth, options, lastUserId)
}

export function pageStorage(): Storage | undefined {
  return typeof document === 'undefined' ? undefined : globalThis.localStorage
}

/** Returns the key under which `localStorage` has the id of the last user. */
export function lastUserKey(auth: Auth): string {
  return `waypost user ${typeof auth === 'string' ? auth : ''}`
}
