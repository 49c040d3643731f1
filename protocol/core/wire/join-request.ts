// Writes the request with which a client joins a room or another object at the edge. frames.ts
// reads it.

import { Writer } from '../base/formats/bytes.ts'
import { toBase64url } from '../base/formats/encoding.ts'

/** The WebSocket subprotocol of this version. */
export const SUBPROTOCOL = 'waypost.1'

/**
 * Prefix of the second subprotocol, which holds the `join` frame in base64url. Sending the join
 * with the upgrade request saves a round trip.
 */
export const JOIN_SUBPROTOCOL_PREFIX = 'waypost.join.'

/**
 * Prefix of the third subprotocol. It holds the client's pass, or a request for one. Sending it in
 * a header keeps it out of logged URLs.
 */
export const PASS_SUBPROTOCOL_PREFIX = 'waypost.pass.'

export const WIRE_VERSION = 1
export const JOIN_FRAME_TYPE = 0x10
export const SESSION_BYTES = 16

/** The fields of the `join` frame, in their order on the wire. */
export interface Join {
  readonly version: number
  /** The client's peer id. */
  readonly peer: Uint8Array
  /**
   * Tells one endpoint from the peer's others. The client sends its session secret here, and the
   * Worker replaces it with the public id that it derives from that (../identity/keys.ts).
   */
  readonly session: Uint8Array
  /** A link's frame, which a small room forwards to its members. It may be empty. */
  readonly hello: Uint8Array
  /** What a room needs in order to begin or resume a membership. Other sockets omit it. */
  readonly membership?: {
    /**
     * The latest time that the client has read in a frame, or 0 on its first join. The room tells
     * it what has happened since. Even after a restart, it gives out only later times.
     */
    readonly positionMs: number
    /** If false, the room replays no `logged` frames. */
    readonly wantsReplay: boolean
    /** The client's latest broadcast that was logged. A room that has restarted does not know. */
    readonly mark: { readonly number: number; readonly seenAtMs: number }
    /** Shown to the other members, which verify the client's frames with them. */
    readonly credentials: Uint8Array
  }
  /** What the client publishes in the room's member list. */
  readonly metadata: Uint8Array
}

/** Returns the three subprotocols that a client offers. */
export function joinSubprotocols(join: Join, passOrRequest: string): string[] {
  const frame = new Writer().u8(JOIN_FRAME_TYPE)
  writeJoin(join, frame)

  return [
    SUBPROTOCOL,
    JOIN_SUBPROTOCOL_PREFIX + toBase64url(frame.done()),
    PASS_SUBPROTOCOL_PREFIX + passOrRequest,
  ]
}

export function writeJoin(
  { version, peer, session, hello, membership, metadata }: Join,
  to: Writer,
): void {
  const membershipBytes = new Writer()
  if (membership !== undefined) {
    writeU48(membership.positionMs, membershipBytes)
    membershipBytes.u8(Number(membership.wantsReplay)).u32(membership.mark.number)
    writeU48(membership.mark.seenAtMs, membershipBytes)
    membershipBytes.bytes(membership.credentials)
  }

  // Their lengths must fit into two bytes and one byte.
  if (hello.length > 0xffff || membershipBytes.length > 0xff) {
    throw new RangeError('the hello or the credentials of a join are too long')
  }

  to.u8(version).bytes(peer).u8(session.length).bytes(session)
  to.u16(hello.length).bytes(hello)
  to.u8(membershipBytes.length).bytes(membershipBytes.done())
  to.bytes(metadata)
}

function writeU48(value: number, to: Writer): void {
  to.u16(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32)
}
