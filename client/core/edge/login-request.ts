// Sends a request to the application's login handler. This is part of a page's first script, so
// that the first request is under way while login-handler.ts, which reads the answers, downloads.

import type { LoginRequest } from '../../../protocol/core/access/login.ts'
import type { ConnectOptions } from '../api.ts'

export type Auth = NonNullable<ConnectOptions['auth']>

/** A request that hangs must not stop a socket from reconnecting. */
const ANSWER_TIMEOUT_MS = 15_000

/** How long a device waits for the handler before it starts offline, as its last user. */
const OFFLINE_AFTER_MS = 5_000

export interface SentRequest {
  readonly response: Promise<Response>
  /** Aborts with `cancel`, and if the answer is overdue. */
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

  // An answer that has arrived in time counts, however late it is read. `answerTo` reports
  // failures.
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
  // A device without a last user will probably need the secret, and saves a request by asking now.
  const isNewDevice = lastUserId === undefined
  const wantsSecret = isNewDevice && secret === undefined && replace?.identity !== true
  const timeoutMs = isNewDevice ? ANSWER_TIMEOUT_MS : OFFLINE_AFTER_MS

  return { ...sendRequest(auth, { action: 'connect', wantsSecret }, signal, timeoutMs), lastUserId }
}

/** Returns undefined outside a page, where it takes more code to find the device's last user. */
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
