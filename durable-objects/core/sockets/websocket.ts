// Helpers for single WebSockets: answering pings without waking the object, sending, and closing as
// browsers expect.

import {
  CLOSE_CODE_BASE,
  closeReason,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  NO_FRAME_TYPE,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'

/** Shared by all objects in the isolate. */
let pingAndPong: WebSocketRequestResponsePair | undefined

/**
 * The platform answers pings itself, even while the object hibernates, and records their times. The
 * platform allows only one automatic request and response pair per object.
 */
export function answerKeepAlives(ctx: DurableObjectState): void {
  pingAndPong ??= new WebSocketRequestResponsePair(KEEP_ALIVE_PING, KEEP_ALIVE_PONG)
  ctx.setWebSocketAutoResponse(pingAndPong)
}

/** The client shows these to the application, so that pages need not download them. */
const EXPLANATIONS: Partial<Record<RefusalCode, string>> = {
  'too-many-open':
    'this user has too many rooms and documents open; close some of them, in any tab',
  'too-many-opened':
    'this user has opened thousands of rooms and documents today; open them more slowly',
}

/**
 * Sends a refusal frame for the client to parse, then closes the socket with a code and reason that
 * show up in developer tools.
 */
export function closeWith(
  socket: WebSocket,
  code: RefusalCode,
  retryAfterMs = 0,
  detail = EXPLANATIONS[code],
): void {
  sendTo(socket, encode({ kind: 'refusal', code, refusedType: NO_FRAME_TYPE, retryAfterMs }))
  try {
    socket.close(CLOSE_CODE_BASE + REFUSAL[code], closeReason(code, detail))
  } catch {
    // The socket has closed in the meantime.
  }
}

/**
 * Completes a close handshake that the client started. workerd (1.20261023.1 to 1.20261117.1) does
 * not complete the handshake automatically, and a browser's `close()` hangs until the server
 * responds. If the client used a close code that a server may not send, we reply with code 1000.
 */
export function answerClose(socket: WebSocket, code: number, reason: string): void {
  const isApplicationCode = code >= 3000 && code <= 4999
  const isSendable = code === 1000 || isApplicationCode
  try {
    socket.close(isSendable ? code : 1000, isSendable ? reason : '')
  } catch {
    // The socket is already closed on both sides.
  }
}

/**
 * Sends a message. Returns false if the socket is closing, in which case a close event will follow.
 */
export function sendTo(socket: WebSocket, message: Uint8Array | string): boolean {
  try {
    socket.send(message)
    return true
  } catch {
    return false
  }
}
