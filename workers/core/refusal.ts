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
import { splitSubprotocols } from '../../protocol/core/wire/subprotocols.ts'
import { countRefusal } from './metrics/counters.ts'

/** A route's own `c.json()` takes only the responses that it declares, but any route may refuse. */
type AnyContext = Pick<Context, 'body'> & { readonly req: { readonly raw: Request } }

export type ErrorStatus = ClientErrorStatusCode | ServerErrorStatusCode

export interface RefusalOptions {
  readonly retryAfterMs?: number
  readonly headers?: Readonly<Record<string, string>>
  /**
   * When a Waypost client's socket is refused, this takes the place of `message` in the close
   * reason. It is not used for the `AMBIGUOUS_CODES`.
   */
  readonly detail?: string
}

/** A refusal that has not been turned into a response yet. `refuseWith` does that. */
export interface RequestRefusal extends RefusalOptions {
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

/** Converts the reason for a refusal to a text frame that a third-party client understands. */
type FormatFrame = (reason: string) => string

/** How to refuse a WebSocket upgrade, so that its client can tell why. */
export type RefusalStyle =
  /** Accept the socket, send Waypost's refusal frame, and close it. This is the default. */
  | 'waypost'
  /** Accept the socket, send the frame that this function returns, and close it. */
  | FormatFrame
  /** Accept the socket, and close it with the message as the reason. */
  | 'close'
  /** Respond with the HTTP error. */
  | 'status'

/** What `refuseUpgrade` did. Its response alone looks like that of a successful upgrade. */
const refusedUpgrades = new WeakMap<Response, RefusalCode>()

const styles = new WeakMap<Request, RefusalStyle>()

/** Called early for the request of a third-party client, in case a later check refuses it. */
export function setRefusalStyle(request: Request, style: RefusalStyle): void {
  styles.set(request, style)
}

function getRefusalStyle(request: Request): RefusalStyle {
  return styles.get(request) ?? 'waypost'
}

/** Like `refuseWith`, for a refusal that is written out at the call. */
export function refuse(
  c: AnyContext,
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
export function refuseWith(c: AnyContext, refusal: RequestRefusal): Response {
  const { status, code, message, retryAfterMs = 0, headers = {} } = refusal

  const style = getRefusalStyle(c.req.raw)
  if (isUpgrade(c.req.raw) && style !== 'status') {
    const socketCode = toSocketCode(code)
    const reasonText = chooseReasonText(refusal, socketCode, style)
    return refuseUpgrade(c.req.raw, socketCode, retryAfterMs, reasonText)
  }

  countRefusal(code, 'http')

  const { json } = c as Context
  if (retryAfterMs === 0) {
    return json({ error: { code, message } }, status, headers)
  }

  const retryAfter = { 'Retry-After': `${Math.ceil(retryAfterMs / 1_000)}` }
  return json({ error: { code, message, retryAfterMs } }, status, { ...headers, ...retryAfter })
}

/** A Waypost client understands our codes, so it needs the message only for an ambiguous one. */
function chooseReasonText(
  { message, detail }: RequestRefusal,
  socketCode: RefusalCode,
  style: RefusalStyle,
): string | undefined {
  const isThirdParty = style !== 'waypost'
  return isThirdParty || AMBIGUOUS_CODES.includes(socketCode) ? message : detail
}

function toSocketCode(code: string): RefusalCode {
  const equivalent = SOCKET_CODES[code]
  if (equivalent !== undefined) {
    return equivalent
  }

  return code in REFUSAL ? (code as RefusalCode) : 'internal'
}

export function isUpgrade(request: Request): boolean {
  return request.headers.get('Upgrade')?.toLowerCase() === 'websocket'
}

/**
 * Accepts the socket, sends the reason, and closes it. The response selects the first offered
 * subprotocol, because a browser fails the connection if none is selected. `reasonText` follows
 * the code in the close reason.
 */
export function refuseUpgrade(
  request: Request,
  code: RefusalCode,
  retryAfterMs = 0,
  reasonText?: string,
): Response {
  countRefusal(code, 'socket')

  const [offered] = splitSubprotocols(request.headers.get('Sec-WebSocket-Protocol'))
  const headers = offered === undefined ? {} : { 'Sec-WebSocket-Protocol': offered }
  const { 0: client, 1: server } = new WebSocketPair()
  server.accept()

  const style = getRefusalStyle(request)
  if (style === 'waypost') {
    server.send(encode({ kind: 'refusal', code, refusedType: NO_FRAME_TYPE, retryAfterMs }))
  } else if (typeof style === 'function') {
    server.send(style(reasonText === undefined ? code : `${code}: ${reasonText}`))
  }

  server.close(CLOSE_CODE_BASE + REFUSAL[code], closeReason(code, reasonText))

  const response = new Response(null, { status: 101, webSocket: client, headers })
  refusedUpgrades.set(response, code)
  Reflect.set(client, REFUSED_SOCKET, server)

  return response
}

// These look up a response that `refuseUpgrade` may have returned.
export const wasRefused = (response: Response) => refusedUpgrades.has(response)
export const getRefusedUpgradeCode = (response: Response) => refusedUpgrades.get(response)

/** `waypost serve` has its own copy of this module, and sees only a copy of the response. */
const REFUSED_SOCKET = Symbol.for('waypost.refusedSocket')

/** Returns our end of the socket, to check whether the client answers its close. */
export function getRefusedSocket({ webSocket }: Response): WebSocket | undefined {
  return webSocket ? Reflect.get(webSocket, REFUSED_SOCKET) : undefined
}

// ---- errors that refuse a request ---------------------------------------------------------------

// Any code in the Worker may throw these, and ../routing/responses.ts turns them into responses.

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
