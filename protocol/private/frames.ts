// The frames on the links of users and hops. A link encrypts each frame.
//
//   cell    1 ‖ tick 4 ‖ middle hop 32, later zeros ‖ box ‖ zeros      18,784 bytes on every link
//   hello   2 ‖ salt 16                 user to hop, in each tick. The entry hop gets zeros
//   status  3 ‖ users 2 ‖ digests 64 ‖ hop 32 …      entry hop to user, with the middle hops that it reaches
//   end     4 ‖ tick 4                  entry hop to middle hop, after the cells of a tick

import { type Reader, WireError, Writer } from '../core/base/bytes.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { PEER_ID_BYTES, type PeerId, parsePeerId, peerIdText } from '../core/identity/peer-id.ts'
import { isZero, parsed } from '../mail/crypto/layout.ts'
import { LAYER_HOPS_MAX } from './limits.ts'

export const PRIVATE_ENVELOPE_BYTES = 16_384
/** Priority, TTL and access proof: what mail puts before an envelope. */
export const PUT_HEADER_BYTES = 26
export const SEAL_BYTES = SIZES.kemCiphertext + SIZES.tag
export const DELIVERY_BOX_BYTES = SEAL_BYTES + 1 + PEER_ID_BYTES + PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
export const MIDDLE_BOX_BYTES = SEAL_BYTES + PEER_ID_BYTES + DELIVERY_BOX_BYTES
export const CELL_BYTES = 1 + 4 + PEER_ID_BYTES + MIDDLE_BOX_BYTES
export const MAILBOX_SALT_BYTES = 16

export interface Cell {
  readonly kind: 'cell'
  /** The tick in which the user sent it. */
  readonly tick: number
  /** Only a user names the next hop. */
  readonly next?: PeerId | undefined
  /** After decoding, it includes the zeros that fill the cell. */
  readonly box: Uint8Array
}

export interface EntryStatus {
  readonly kind: 'status'
  readonly users: number
  /** Hashes of the entry hop's list of hops, in this tick and in the next. */
  readonly digests: readonly [Uint8Array, Uint8Array]
  readonly middles: readonly PeerId[]
}

export type RouteFrame =
  | Cell
  | { readonly kind: 'hello'; readonly salt: Uint8Array }
  | EntryStatus
  | { readonly kind: 'end'; readonly tick: number }
  /** Between peers that share a room: 5 ‖ address. */
  | { readonly kind: 'address'; readonly address: Uint8Array }

const TYPE = { cell: 1, hello: 2, status: 3, end: 4, address: 5 } as const

export function encodeRouteFrame(frame: RouteFrame): Uint8Array {
  const to = new Writer(frame.kind === 'cell' ? CELL_BYTES : undefined).u8(TYPE[frame.kind])
  switch (frame.kind) {
    case 'cell':
      to.u32(frame.tick).bytes(frame.next ? parsePeerId(frame.next) : new Uint8Array(PEER_ID_BYTES))
      to.bytes(frame.box)
      return to.bytes(new Uint8Array(CELL_BYTES - to.length)).done()
    case 'hello':
      return to.bytes(frame.salt).done()
    case 'status':
      to.u16(frame.users).bytes(frame.digests[0]).bytes(frame.digests[1])
      for (const hop of frame.middles) to.bytes(parsePeerId(hop))
      return to.done()
    case 'end':
      return to.u32(frame.tick).done()
    case 'address':
      return to.bytes(frame.address).done()
  }
}

export function tryDecodeRouteFrame(bytes: Uint8Array): RouteFrame | undefined {
  return parsed(bytes, (from): RouteFrame => {
    switch (from.u8()) {
      case TYPE.cell: {
        const [tick, next, box] = [from.u32(), from.bytes(PEER_ID_BYTES), from.bytes(MIDDLE_BOX_BYTES)]
        return { kind: 'cell', tick, next: isZero(next) ? undefined : peerIdText(next), box }
      }
      case TYPE.hello:
        return { kind: 'hello', salt: from.bytes(MAILBOX_SALT_BYTES) }
      case TYPE.status: {
        const users = from.u16()
        const digests = [from.bytes(SIZES.hash), from.bytes(SIZES.hash)] as const
        const middles: PeerId[] = []
        while (from.remaining > 0 && middles.length < LAYER_HOPS_MAX) middles.push(readId(from))
        return { kind: 'status', users, digests, middles }
      }
      case TYPE.end:
        return { kind: 'end', tick: from.u32() }
      case TYPE.address:
        return { kind: 'address', address: from.rest() }
      default:
        throw new WireError('unknown-type')
    }
  })
}

export function readId(from: Reader): PeerId {
  return peerIdText(from.bytes(PEER_ID_BYTES))
}

/** A delivery hop sends zeros as cover. An envelope begins with a ciphertext. */
export function isCover(envelope: Uint8Array): boolean {
  return isZero(envelope.subarray(0, SIZES.hash))
}
