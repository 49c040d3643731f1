// How a socket to a mailbox is opened. An owner sends its hello and its pass as subprotocols of the upgrade request. The Worker checks that
// the pass belongs to the owner. It passes the hello to the object in a header that only the Worker can set.

import { fromBase64url, toBase64url } from '../../core/base/encoding.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../core/wire/frame-registry.ts'
import { MAIL_SUBPROTOCOL_PREFIX } from '../frame-types.ts'
import { encodeMail, type HelloFrame, tryDecodeMail } from '../frames.ts'

/** From the Worker to the mailbox: the owner's hello, after the pass was checked. */
export const HELLO_HEADER = 'x-waypost-hello'

/** Returns the subprotocols that an owner offers. */
export function mailSubprotocols(hello: HelloFrame, pass: string): string[] {
  return [
    SUBPROTOCOL,
    MAIL_SUBPROTOCOL_PREFIX + toBase64url(encodeMail(hello)),
    PASS_SUBPROTOCOL_PREFIX + pass,
  ]
}

/** Returns the hello among the offered subprotocols. Returns undefined if there is no valid one. */
export function offeredHello(offered: string | null | undefined): HelloFrame | undefined {
  for (const part of (offered ?? '').split(',')) {
    const token = part.trim()
    if (token.startsWith(MAIL_SUBPROTOCOL_PREFIX)) return helloOf(token.slice(MAIL_SUBPROTOCOL_PREFIX.length))
  }
  return undefined
}

export function helloOf(encoded: string): HelloFrame | undefined {
  const bytes = fromBase64url(encoded)
  const frame = bytes && tryDecodeMail(bytes)
  return frame?.kind === 'hello' ? frame : undefined
}
