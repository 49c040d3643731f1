// Writes the request with which a client joins. This is all of the wire format that a page's first
// script needs, so it uses neither the registry nor the codecs. frames.ts reads the frame.

import { Writer } from '../base/bytes.ts'
import { toBase64url } from '../base/encoding.ts'

/** The WebSocket subprotocol of this version. */
export const SUBPROTOCOL = 'waypost.1'

/**
 * Prefix of the second subprotocol, which holds the `join` frame in base64url. Sending the join
 * with the upgrade request saves a round trip.
 */
export const JOIN_SUBPROTOCOL_PREFIX = 'waypost.join.'

/**
 * Prefix of the third subprotocol, which holds the pass. Sending the pass in a header keeps it out
 * of logged URLs.
 */
export const PASS_SUBPROTOCOL_PREFIX = 'waypost.pass.'

export const WIRE_VERSION = 1
export const JOIN_FRAME_TYPE = 0x10
export const SESSION_BYTES = 16

/** The `join` frame. frames.ts describes its fields in more detail. */
export interface Join {
  readonly version: number
  readonly peer: Uint8Array
  /** The client's session secret, which the Worker replaces with the session id. */
  readonly session: Uint8Array
  /** The first handshake message, which a small room forwards to its members. It may be empty. */
  readonly hello: Uint8Array
  /** What a room needs in order to begin or resume a membership. Other sockets omit it. */
  readonly stay?: {
    /** The room's log that the client has read up to `position`, or 0 if it wants no replay. */
    readonly logId: number
    readonly position: number
    /** Derived from the room's password, or 0. */
    readonly audience: number
    /** The latest time of connection that the client has seen for any member. */
    readonly term: number
    readonly credentials: Uint8Array
  }
  readonly metadata: Uint8Array
}

/**
 * Returns the subprotocols that a client offers: the protocol's name, its join, and either its pass
 * or a pass request.
 */
export function joinSubprotocols(join: Join & { readonly kind: 'join' }, pass: string): string[] {
  const frame = new Writer().u8(JOIN_FRAME_TYPE)
  writeJoin(join, frame)

  return [
    SUBPROTOCOL,
    JOIN_SUBPROTOCOL_PREFIX + toBase64url(frame.done()),
    PASS_SUBPROTOCOL_PREFIX + pass,
  ]
}

export function writeJoin(
  { version, peer, session, hello, stay, metadata }: Join,
  to: Writer,
): void {
  const stayBytes = new Writer()
  if (stay !== undefined) {
    writeU48(stay.logId, stayBytes)
    stayBytes.u32(stay.position)
    writeU48(stay.audience, stayBytes)
    writeU48(stay.term, stayBytes)
    stayBytes.bytes(stay.credentials)
  }

  // Their lengths must fit into two bytes and one byte.
  if (hello.length > 0xffff || stayBytes.length > 0xff) {
    throw new RangeError('the hello or the credentials of a join are too long')
  }

  to.u8(version).bytes(peer).bytes(session)
  to.u16(hello.length).bytes(hello)
  to.u8(stayBytes.length).bytes(stayBytes.done())
  to.bytes(metadata)
}

function writeU48(value: number, to: Writer): void {
  to.u16(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32)
}
