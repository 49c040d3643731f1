// Sends a request to the login handler. This file is not loaded on demand, so that the first
// request is under way while login-handler.ts, which reads the answers, is still downloading.

import type { LoginRequest, SCOPES_PER_REQUEST_MAX } from '../../../protocol/core/access/login.ts'
import type { ClientOptions } from '../api.ts'

/** The handler's URL, or a function that calls the handler in place of `fetch`. */
export type Auth = NonNullable<ClientOptions['auth']>

/**
 * Timeout for the handler's answer, so that a request that hangs cannot stop a socket from
 * reconnecting.
 */
const ANSWER_TIMEOUT_MS = 15_000

/** Importing the value would put the rules of access into every page's first download. */
const SCOPES_MAX: typeof SCOPES_PER_REQUEST_MAX = 50

/** How long a device waits for the handler before it starts offline, as its last user. */
const OFFLINE_AFTER_MS = 5_000

export interface SentRequest {
  readonly response: Promise<Response>
  /** Aborts when `callerSignal` does, or when the request times out. */
  readonly signal: AbortSignal
  readonly callerSignal: AbortSignal | undefined
}

export function sendRequest(
  auth: Auth,
  request: LoginRequest | Promise<LoginRequest>,
  callerSignal?: AbortSignal,
  timeoutMs = ANSWER_TIMEOUT_MS,
): SentRequest {
  // `AbortSignal.timeout` cannot be disarmed, so it reaches the request through a controller.
  const timer = AbortSignal.timeout(timeoutMs)
  const timeout = new AbortController()
  timer.onabort = () => timeout.abort(timer.reason)
  const disarmTimeout = () => {
    timer.onabort = null
  }

  const signal = callerSignal ? AbortSignal.any([callerSignal, timeout.signal]) : timeout.signal
  const init = {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    redirect: 'manual' as const,
    signal,
  }

  // An async function turns an exception from `auth` into a rejection.
  const send = async () => {
    const initWithBody = { ...init, body: JSON.stringify(await request) }
    return typeof auth === 'string' ? fetch(auth, initWithBody) : auth(initWithBody)
  }
  const response = send()

  // login-handler.ts may load only after the timeout, and an abort would destroy a body that has
  // arrived but is still unread. So we download a copy of the body now, and then disarm the
  // timeout. login-handler.ts reports any failure.
  response.then((arrived) => arrived.clone().arrayBuffer()).then(disarmTimeout, disarmTimeout)

  return { response, signal, callerSignal }
}

export interface FirstRequest extends SentRequest {
  /** The user who was last logged in on this device, if there is one, as `network/userId`. */
  readonly previousUser: string | undefined
}

/** Returns the names of the rooms that the application has opened. */
type ListRooms = () => readonly string[]

/** Asks who is logged in. */
export function sendFirstRequest(
  auth: Auth,
  { userId, secret, replace, signal: callerSignal }: ClientOptions,
  lastUser: string | undefined,
  listRooms: ListRooms,
): FirstRequest {
  // If the application expects another user, the last one is a stranger to this client.
  const isExpected = userId === undefined || lastUser?.slice(lastUser.indexOf('/') + 1) === userId
  const previousUser = isExpected ? lastUser : undefined

  // On a device where nobody has logged in before, we will probably need the secret from which the
  // user's identity is derived. Asking for it now saves a request. A page with its own secret
  // does not need it, and a replacement asks for a new one later.
  const isNewDevice = previousUser === undefined
  const hasOwnSecret = secret !== undefined
  const isReplacingIdentity = replace?.identity === true
  const wantsSecret = isNewDevice && !hasOwnSecret && !isReplacingIdentity
  const timeoutMs = isNewDevice ? ANSWER_TIMEOUT_MS : OFFLINE_AFTER_MS

  // An application usually opens its first rooms just after creating the client. We let it finish,
  // because a user with many rooms would otherwise need a second request for their tokens.
  const request = Promise.resolve().then((): LoginRequest => {
    const scopes = listRooms().slice(0, SCOPES_MAX)
    return { action: 'connect', wantsSecret, scopes }
  })

  return { ...sendRequest(auth, request, callerSignal, timeoutMs), previousUser }
}

/**
 * Like `sendFirstRequest`, but reads the last user from `localStorage`. Returns undefined outside a
 * page, where that user is stored elsewhere and the code to read it has yet to load.
 */
export function sendFirstRequestOfPage(
  auth: Auth,
  options: ClientOptions,
  listRooms: ListRooms,
): FirstRequest | undefined {
  const storage = pageStorage()
  if (!storage) {
    return undefined
  }

  const previousUser = storage.getItem(lastUserKey(auth)) ?? undefined
  return sendFirstRequest(auth, options, previousUser, listRooms)
}

/** A browser that denies access to `localStorage` throws, or has null in its place. */
export function pageStorage(): Storage | undefined {
  try {
    return typeof document === 'undefined' ? undefined : (globalThis.localStorage ?? undefined)
  } catch {
    return undefined
  }
}

/** Returns the key under which `localStorage` has the last user. */
export function lastUserKey(auth: Auth): string {
  return `waypost user ${typeof auth === 'string' ? auth : ''}`
}
