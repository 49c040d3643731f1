// The frames of private routes, which hide who writes to whom. In each *tick* of a few seconds,
// every user sends one *cell*, a packet of fixed size. It passes through three other peers, the
// *hops*: entry, middle and delivery. The link encrypts every frame.
//
// Each frame is one byte for its kind, counted from 1, followed by the fields listed in `FRAME`.

import { concat } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { parsePeerId, peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { isZero } from '../../mail/crypto/layout.ts'
import { LAYER_HOPS_MAX } from './limits.ts'

const KIND_BYTES = 1
const TICK_BYTES = 4
const MAILBOX_ID_BYTES = PEER_ID_BYTES
export const MAILBOX_SALT_BYTES = 16

// A cell holds an encrypted box for the middle hop, which holds one for the delivery hop, which
// holds the envelope for the recipient. The sizes follow, from the inside out.

export const PRIVATE_ENVELOPE_BYTES = 16_384
/** The priority, time to live and access proof that a mailbox needs in front of an envelope. */
export const PUT_HEADER_BYTES = 26
/** What encrypting a box or an envelope adds to its content. */
export const SEAL_BYTES = SIZES.kemCiphertext + SIZES.tag
/** Says what to do with the envelope, and whose it is. */
export const DELIVERY_BOX_BYTES =
  SEAL_BYTES + KIND_BYTES + MAILBOX_ID_BYTES + PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
/** Names the delivery hop. */
export const MIDDLE_BOX_BYTES = SEAL_BYTES + PEER_ID_BYTES + DELIVERY_BOX_BYTES
/** Names the middle hop. This comes to 18,784 bytes, and is the same on every link. */
export const CELL_BYTES = KIND_BYTES + TICK_BYTES + PEER_ID_BYTES + MIDDLE_BOX_BYTES

/** A real envelope begins with a ciphertext, so this many zeros never occur by chance. */
const COVER_PREFIX_BYTES = 32

/** A peer id, or zeros for none. */
const OPTIONAL_PEER_ID = t.mapped(
  t.bytes(PEER_ID_BYTES),
  (bytes): PeerId | undefined => (isZero(bytes) ? undefined : peerIdText(bytes)),
  (id) => (id ? parsePeerId(id) : new Uint8Array(PEER_ID_BYTES)),
)

/** Padded with zeros to the size of the largest box. The decoded box includes the padding. */
const PADDED_BOX = t.mapped(
  t.bytes(MIDDLE_BOX_BYTES),
  (box) => box,
  (box) => concat([box, new Uint8Array(MIDDLE_BOX_BYTES - box.length)]),
)

const FRAME = t.union(
  {
    cell: {
      /** The tick in which the user sent the cell. */
      tick: t.u32,
      /** Only the cell from a user to its entry hop names the next hop. */
      next: OPTIONAL_PEER_ID,
      box: PADDED_BOX,
    },
    /**
     * A user sends this to its entry hop and its delivery hop in every tick, or they forget it. The
     * delivery hop derives the id of the user's mailbox from the salt. The entry hop must not learn
     * that id, and gets zeros.
     */
    hello: { salt: t.bytes(MAILBOX_SALT_BYTES) },
    /** An entry hop sends this to each of its users in every tick. */
    status: {
      activeUserCount: t.u16,
      /** Hashes of the entry hop's list of hops for this tick and for the next. */
      directoryDigests: t.list(t.bytes(SIZES.hash), { max: 2, count: t.u8 }),
      reachableMiddles: t.list(peerIdCodec, { max: LAYER_HOPS_MAX }),
    },
    /** An entry hop tells a middle hop that it has forwarded all cells of this tick. */
    batchEnd: { tick: t.u32 },
    /** A user shares its private address with a peer in the same room. */
    address: { address: t.rest },
  },
  { first: 1 },
)

export type RouteFrame = t.Infer<typeof FRAME>
export type Cell = Extract<RouteFrame, { kind: 'cell' }>
export type EntryStatus = Extract<RouteFrame, { kind: 'status' }>

export function encodeRouteFrame(frame: RouteFrame): Uint8Array {
  // Cells are large, so their buffer is allocated at once instead of growing.
  const expectedBytes = frame.kind === 'cell' ? CELL_BYTES : undefined
  return t.encode(FRAME, frame, expectedBytes)
}

export function tryDecodeRouteFrame(bytes: Uint8Array): RouteFrame | undefined {
  return t.tryDecode(FRAME, bytes)
}

/**
 * The only frame that comes from the edge. The directory sends it to every peer in each round, so
 * that nobody has to poll. It holds no part of the list, because a socket reveals who is reading.
 */
const NOTICE = t.record({
  /** The `frozenAtMs` of the current list of hops. */
  frozenAtMs: t.u48,
  /** When the last message was put into anyone's mailbox, or 0 if none was recently. */
  storedAtMs: t.u48,
})
export type Notice = t.Infer<typeof NOTICE>

export function encodeNotice(notice: Notice): Uint8Array {
  return t.encode(NOTICE, notice)
}

export function tryDecodeNotice(bytes: Uint8Array): Notice | undefined {
  return t.tryDecode(NOTICE, bytes)
}

/** A delivery hop that has no envelope for a user sends it zeros instead, as cover traffic. */
export function isCover(envelope: Uint8Array): boolean {
  return isZero(envelope.subarray(0, COVER_PREFIX_BYTES))
}
