// Builds the responses with which the edge refuses a request. Over HTTP, a refusal is an error
// status with the body { "error": { "code", "message", "retryAfterMs"? } }. Browsers cannot read
// the response to a failed WebSocket upgrade, so there we accept the socket, send the reason in a
// frame, and close it.
//
// Word a message as "what happened; advice". Clients show the first part to users, and put the
// second into the error's `hint`.

import type { Context } from 'hono'
import type { ClientErrorStatusCode, ServerErrorStatusCode } from 'hono/utils/http-status'
import {
  CLOSE_CODE_BASE,
  closeReason,
  NO_FRAME_TYPE,
  REFUSAL,
  type RefusalCode,
} from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { countRefusal } from './metrics/counters.ts'

export type ErrorStatus = ClientErrorStatusCode | ServerErrorStatusCode

export interface RefusalOptions {
  readonly retryAfterMs?: number
  readonly headers?: Readonly<Record<string, string>>
  /** Text to append to the code in the close reason of a Waypost socket. */
  readonly detail?: string
}

/** A refusal that has not been turned into a response yet. `refuseWith` does that. */
export interface HttpRefusal extends RefusalOptions {
  readonly status: ErrorStatus
  readonly code: string
  readonly message: string
}

/** Maps error codes that exist only over HTTP to their closest equivalents on a socket. */
const SOCKET_CODES: Readonly<Record<string, RefusalCode>> = {
  'bad-name': 'bad-request',
  // On a socket, `malformed` refers to a single frame and is not fatal, so it cannot be used here.
  malformed: 'bad-request',
  'method-not-allowed': 'bad-request',
  'not-found': 'bad-request',
  overloaded: 'edge-busy',
  unavailable: 'edge-busy',
  disabled: 'not-allowed',
  'network-denied': 'not-allowed',
  'too-many-devices': 'not-allowed',
  'token-stale': 'not-allowed',
  'host-denied': 'forbidden',
  'origin-denied': 'forbidden',
  'country-denied': 'forbidden',
  'asn-denied': 'forbidden',
  'address-denied': 'forbidden',
}

/** These codes have several causes, so a socket's close reason includes the message. */
const AMBIGUOUS_CODES: readonly RefusalCode[] = ['forbidden', 'edge-busy', 'misconfigured']

/**
 * How a route refuses a third-party client's socket. `status` responds with an HTTP error. `close`
 * accepts the socket and closes it with the message. If the value is a function, it converts the
 * message to a text frame, which is sent before the socket is closed.
 */
export type SocketRefusal = 'status' | 'close' | ((message: string) => string)

/** The style of refusal for each request from a third-party client. Waypost's have no entry. */
const socketRefusals = new WeakMap<Request, SocketRefusal>()

export function setSocketRefusal(request: Request, style: SocketRefusal): void {
  socketRefusals.set(request, style)
}

/** Like `refuseWith`, for a refusal that is written out at the call. */
export function refuse(
  c: Context,
  status: ErrorStatus,
  code: string,
  message: string,
  options?: RefusalOptions,
): Response {
  return refuseWith(c, { status, code, message, ...options })
}

/**
 * Returns the refusal in the form that the caller can read, which is JSON for an HTTP request and a
 * short-lived socket for an upgrade.
 */
export function refuseWith(c: Context, refusal: HttpRefusal): Response {
  const { status, code, message, retryAfterMs = 0, headers = {}, detail } = refusal

  const style = socketRefusals.get(c.req.raw)
  if (isUpgrade(c.req.raw) && style !== 'status') {
    const socketCode = toSocketCode(code)
    const isThirdParty = style !== undefined
    const needsMessage = isThirdParty || AMBIGUOUS_CODES.includes(socketCode)
    return refuseUpgrade(c.req.raw, socketCode, retryAfterMs, needsMessage ? message : detail)
  }

  countRefusal(code, 'http')

  if (retryAfterMs === 0) {
    return c.json({ error: { code, message } }, status, headers)
  }

  const retryAfter = { 'Retry-After': `${Math.ceil(retryAfterMs / 1_000)}` }
  return c.json({ error: { code, message, retryAfterMs } }, status, { ...headers, ...retryAfter })
}

function toSocketCode(code: string): RefusalCode {
  const equivalent = SOCKET_CODES[code]
  if (equivalent !== undefined) {
    return equivalent
  }

  return code in REFUSAL ? (code as RefusalCode) : 'internal'
}

/** The options of a refusal with status 401. */
export const BEARER: RefusalOptions = { headers: { 'WWW-Authenticate': 'Bearer' } }

/** Returns the credentials in a request's `Authorization: Bearer` header. */
export function readBearer(request: Request): string | undefined {
  return /^Bearer (\S.*)$/i.exec(request.headers.get('Authorization') ?? '')?.[1]
}

export function isUpgrade(request: Request): boolean {
  return request.headers.get('Upgrade')?.toLowerCase() === 'websocket'
}

interface RefusedUpgrade {
  readonly code: RefusalCode
  readonly server: WebSocket
}

/** The responses of `refuseUpgrade`, which look like successful upgrades from the outside. */
const refusedUpgrades = new WeakMap<Response, RefusedUpgrade>()

export const wasRefused = (response: Response) => refusedUpgrades.has(response)
export const getSocketRefusalCode = (response: Response) => refusedUpgrades.get(response)?.code
export const getRefusedSocket = (response: Response) => refusedUpgrades.get(response)?.server

/**
 * Accepts the socket, sends the reason, and closes it. The response selects the first offered
 * subprotocol, because a browser fails the connection if none is selected. `detail` is appended to
 * the code in the close reason.
 */
export function refuseUpgrade(
  request: Request,
  code: RefusalCode,
  retryAfterMs = 0,
  detail?: string,
): Response {
  countRefusal(code, 'socket')

  const offered = request.headers.get('Sec-WebSocket-Protocol')?.split(',')[0]?.trim()
  const headers = offered === undefined ? {} : { 'Sec-WebSocket-Protocol': offered }
  const { 0: client, 1: server } = new WebSocketPair()
  server.accept()

  const style = socketRefusals.get(request)
  if (style === undefined) {
    server.send(encode({ kind: 'refusal', code, refusedType: NO_FRAME_TYPE, retryAfterMs }))
  } else if (typeof style === 'function') {
    server.send(style(detail === undefined ? code : `${code}: ${detail}`))
  }

  server.close(CLOSE_CODE_BASE + REFUSAL[code], closeReason(code, detail))

  const response = new Response(null, { status: 101, webSocket: client, headers })
  refusedUpgrades.set(response, { code, server })

  return response
}

/** Thrown when the edge cannot work until its operator changes the configuration. */
export class Misconfigured extends Error {
  override readonly name = 'Misconfigured'
}

/** Thrown when a Durable Object times out, or when its circuit breaker is open. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable'
  readonly retryAfterMs: number

  constructor(message: string, retryAfterMs: number) {
    super(message)
    this.retryAfterMs = retryAfterMs
  }
}
