// The upgrade request that opens a mailbox's WebSocket.
//
// The owner sends its `hello` frame and its pass as subprotocols. The Worker checks that the pass
// belongs to the owner, and forwards the request to the mailbox's Durable Object, with headers that
// clients cannot set.

import { fromBase64url, toBase64url } from '../core/base/encoding.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../core/wire/frame-registry.ts'
import { type SubprotocolHeader, valuesWithPrefix } from '../core/wire/subprotocols.ts'
import { encodeMail, type HelloFrame, tryDecodeMail } from './frames.ts'

/** Prefix of the subprotocol that carries the owner's `hello`. */
const MAIL_SUBPROTOCOL_PREFIX = 'waypost.mail.'

/** The header in which the Worker forwards the owner's hello after checking the pass. */
export const HELLO_HEADER = 'x-waypost-hello'

/**
 * Tells a connecting device which of the owner's devices were replaced while it was offline. The
 * Worker fills this header with `deviceReplaced` frames, in base64url and separated by commas, and
 * the mailbox sends them over the new socket.
 */
export const ANNOUNCEMENTS_HEADER = 'x-waypost-announcements'

/** Returns the WebSocket subprotocols that an owner offers when it opens its mailbox's socket. */
export function mailSubprotocols(hello: HelloFrame, pass: string): string[] {
  return [
    SUBPROTOCOL,
    MAIL_SUBPROTOCOL_PREFIX + toBase64url(encodeMail(hello)),
    PASS_SUBPROTOCOL_PREFIX + pass,
  ]
}

/** Returns the hello among the offered subprotocols. Returns undefined if there is no valid one. */
export function offeredHello(header: SubprotocolHeader): HelloFrame | undefined {
  const [encoded] = valuesWithPrefix(header, MAIL_SUBPROTOCOL_PREFIX)
  return encoded === undefined ? undefined : tryDecodeHello(encoded)
}

export function tryDecodeHello(encoded: string): HelloFrame | undefined {
  const bytes = fromBase64url(encoded)
  const frame = bytes && tryDecodeMail(bytes)
  return frame?.kind === 'hello' ? frame : undefined
}
