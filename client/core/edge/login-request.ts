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
  /** Aborts with `cancel`, and after the timeout. */
  readonly signal: AbortSignal
  readonly cancel: AbortSignal | undefined
}

export function sendRequest(auth: Auth, request: LoginRequest, cancel?: AbortSignal): SentRequest {
  const timeout = AbortSignal.timeout(ANSWER_TIMEOUT_MS)
  const signal = cancel ? AbortSignal.any([cancel, timeout]) : timeout
  const init = {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(request),
    redirect: 'manual' as const,
    signal,
  }

  const send = async () => (typeof auth === 'string' ? fetch(auth, init) : auth(init))
  const response = send()
  response.catch(() => {}) // `answerTo` reports this, unless its own download fails.
  return { response, signal, cancel }
}

export interface FirstRequest extends SentRequest {
  readonly lastUserId: string | undefined
}

/** Asks who is logged in. */
export function sendFirstRequest(
  auth: Auth,
  { secret, replace, signal }: ConnectOptions,
  lastUserId: string | undefined,
): FirstRequest {
  // A device without a last user will probably need the secret, and saves a request by asking now.
  const wantsSecret = lastUserId === undefined && secret === undefined && replace?.identity !== true
  const patience = lastUserId === undefined ? undefined : AbortSignal.timeout(OFFLINE_AFTER_MS)
  const cancel = AbortSignal.any([signal, patience].filter((each) => each !== undefined))

  return { ...sendRequest(auth, { action: 'connect', wantsSecret }, cancel), lastUserId }
}

/** Returns undefined outside a page, where it takes more code to find the device's last user. */
export function sendFirstRequestOfPage(
  auth: Auth,
  options: ConnectOptions,
): FirstRequest | undefined {
  const storage = pageStorage()
  return storage && sendFirstRequest(auth, options, storage.getItem(lastUserKey(auth)) ?? undefined)
}

export function pageStorage(): Storage | undefined {
  return typeof document === 'undefined' ? undefined : globalThis.localStorage
}

export function lastUserKey(auth: Auth): string {
  return `waypost user ${typeof auth === 'string' ? auth : ''}`
}
