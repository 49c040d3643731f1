// Writes the request with which a client joins a room or another object at the edge. A page
// downloads this before the rest of the client, so it imports almost nothing. frames.ts reads it.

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
 * Prefix of the third subprotocol. It holds the client's *pass*, the edge's ticket for opening
 * sockets, or a request for one. Sending it in a header keeps it out of logged URLs.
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
   * Tells one running client from the peer's others. The client sends a secret here, and the Worker
   * replaces it with the public id that it derives from that secret.
   */
  readonly session: Uint8Array
  /** The first handshake message, which a small room forwards to its members. It may be empty. */
  readonly hello: Uint8Array
  /** What a room needs in order to begin or resume a membership. Other sockets omit it. */
  readonly membership?: {
    /** The room replays this log from after `position`. The id 0 asks for no replay. */
    readonly logId: number
    readonly position: number
    /**
     * The highest `connectedAtMs` that the client has seen. Those times rank the members, so even a
     * room that has restarted must give out only higher ones.
     */
    readonly term: number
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
    writeU48(membership.logId, membershipBytes)
    membershipBytes.u32(membership.position)
    writeU48(membership.term, membershipBytes)
    membershipBytes.bytes(membership.credentials)
  }

  // Their lengths must fit into two bytes and one byte.
  if (hello.length > 0xffff || membershipBytes.length > 0xff) {
    throw new RangeError('the hello or the credentials of a join are too long')
  }

  to.u8(version).bytes(peer).bytes(session)
  to.u16(hello.length).bytes(hello)
  to.u8(membershipBytes.length).bytes(membershipBytes.done())
  to.bytes(metadata)
}

function writeU48(value: number, to: Writer): void {
  to.u16(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32)
}
