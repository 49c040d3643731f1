// The frames that users and hops exchange on private routes, which hide who writes to whom. The
// link encrypts every frame.
//
//   cell    1 ‖ tick 4 ‖ middle hop 32, later zeros ‖ box ‖ zeros      18,784 bytes on every link
//   hello   2 ‖ salt 16                 user to hop, in each tick. The entry hop gets zeros
//   status  3 ‖ users 2 ‖ count 1 ‖ digests 64 ‖ hop 32 …
//                                       entry hop to user, with the middle hops that it reaches
//   end     4 ‖ tick 4                  entry hop to middle hop, after the cells of a tick
//   address 5 ‖ address                 user to another peer in the same room
//
// *Hops* are the peers that forward private messages, in the order entry, middle and delivery. A
// *cell* is the packet that they forward, and its *box* is the encrypted part. Each user sends one
// cell per *tick*. Numbers above are sizes in bytes.

import { concat } from '../core/base/bytes.ts'
import * as t from '../core/base/codec.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../core/identity/peer-id.ts'
import { parsePeerId, peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { isZero } from '../mail/crypto/layout.ts'
import { LAYER_HOPS_MAX } from './limits.ts'

export const PRIVATE_ENVELOPE_BYTES = 16_384
/**
 * Size of the mail header that precedes an envelope, which holds the priority, the TTL and the
 * access proof.
 */
export const PUT_HEADER_BYTES = 26
/** The bytes that one layer of encryption adds. */
export const SEAL_BYTES = SIZES.kemCiphertext + SIZES.tag
export const DELIVERY_BOX_BYTES =
  SEAL_BYTES + 1 + PEER_ID_BYTES + PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
export const MIDDLE_BOX_BYTES = SEAL_BYTES + PEER_ID_BYTES + DELIVERY_BOX_BYTES
export const CELL_BYTES = 1 + 4 + PEER_ID_BYTES + MIDDLE_BOX_BYTES
export const MAILBOX_SALT_BYTES = 16

const FRAME = t.union(
  {
    cell: {
      /** The tick in which the user sent the cell. */
      tick: t.u32,
      /**
       * Only the cell from a user to its entry hop names the next hop. Later cells have zeros here.
       */
      next: t.mapped(
        t.bytes(PEER_ID_BYTES),
        (bytes): PeerId | undefined => (isZero(bytes) ? undefined : peerIdText(bytes)),
        (id) => (id ? parsePeerId(id) : new Uint8Array(PEER_ID_BYTES)),
      ),
      /**
       * Padded with zeros, so that all cells have the same size. The decoded box includes the
       * padding.
       */
      box: t.mapped(
        t.bytes(MIDDLE_BOX_BYTES),
        (box) => box,
        (box) => concat([box, new Uint8Array(MIDDLE_BOX_BYTES - box.length)]),
      ),
    },
    /** From the salt, a delivery hop derives the id of the user's mailbox. */
    hello: { salt: t.bytes(MAILBOX_SALT_BYTES) },
    status: {
      users: t.u16,
      /** Hashes of the entry hop's list of hops for this tick and for the next. */
      digests: t.list(t.bytes(SIZES.hash), { max: 2, count: t.u8 }),
      middles: t.list(peerIdCodec, { max: LAYER_HOPS_MAX }),
    },
    end: { tick: t.u32 },
    /** Shares the sender's private address with a peer in the same room. */
    address: { address: t.rest },
  },
  { first: 1 },
)
type Decoded = t.Infer<typeof FRAME>

export type Cell = Omit<Extract<Decoded, { kind: 'cell' }>, 'next'> & {
  readonly next?: PeerId | undefined
}
export type EntryStatus = Extract<Decoded, { kind: 'status' }>
export type RouteFrame = Cell | Exclude<Decoded, { kind: 'cell' }>

export function encodeRouteFrame(frame: RouteFrame): Uint8Array {
  return t.encode(FRAME, frame as Decoded, frame.kind === 'cell' ? CELL_BYTES : undefined)
}

export function tryDecodeRouteFrame(bytes: Uint8Array): RouteFrame | undefined {
  return t.tryDecode(FRAME, bytes)
}

/**
 * Returns true if the envelope is cover traffic. A delivery hop sends zeros as cover, whereas a
 * real envelope begins with a ciphertext.
 */
export function isCover(envelope: Uint8Array): boolean {
  return isZero(envelope.subarray(0, SIZES.hash))
}
