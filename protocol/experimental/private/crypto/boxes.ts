// On a private route, a packet passes through three peers: an entry, a middle and a delivery hop.
// As in onion routing, it holds two nested *boxes*. The middle hop opens the outer one, and the
// delivery hop the inner one. Each is encrypted with HPKE, and opens only in the *tick*, an
// interval of a few seconds, for which it was made.
//
// Numbers are sizes in bytes. Encryption adds 1,136 bytes to the content of each box.
//
//   middle box     delivery hop 32 ‖ delivery box 17,579
//   delivery box   kind 1 ‖ mailbox 32 ‖ put header 26 ‖ envelope 16,384

import { concat, utf8, Writer } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { open, seal } from '../../../core/crypto/hpke.ts'
import type { KemKeyPair, Suite } from '../../../core/crypto/suite.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../../core/identity/peer-id-codec.ts'
import { LAYERS, type Layer } from '../directory.ts'
import { DELIVERY_BOX_BYTES, MIDDLE_BOX_BYTES, PUT_HEADER_BYTES, SEAL_BYTES } from '../frames.ts'

/**
 * An envelope with zeros in place of the header that a mailbox would need, so that the envelope
 * always starts at the same offset.
 */
const PADDED_ENVELOPE = t.mapped(
  t.rest,
  (padded) => padded.subarray(PUT_HEADER_BYTES),
  (envelope) => concat([new Uint8Array(PUT_HEADER_BYTES), envelope]),
)

/** The content of a delivery box, which tells the delivery hop what to do. */
export const PAYLOAD = t.union({
  /** Do nothing. The sender had nothing to say, but must not reveal that. */
  cover: {},
  /**
   * Pass the envelope to a connected user. The hop knows its users by the ids of their mailboxes.
   */
  handOver: { mailbox: peerIdCodec, envelope: PADDED_ENVELOPE },
  /**
   * Store the envelope in this mailbox at the edge. `putBody` is the put header and the envelope.
   */
  store: { mailbox: peerIdCodec, putBody: t.rest },
})
export type Payload = t.Infer<typeof PAYLOAD>
/** The content of a middle box. */
export const FORWARD = t.record({ to: peerIdCodec, box: t.rest })

export type BoxContent = Payload | ({ readonly kind: 'forward' } & t.Infer<typeof FORWARD>)

export interface CellRoute {
  readonly tick: number
  readonly middleKey: Uint8Array
  readonly deliveryHop: PeerId
  readonly deliveryKey: Uint8Array
}

const LABEL = utf8('waypost/1 private')

/** Binds a box to the position of its hop in the route, and to its tick. */
function hpkeOptions(layer: Layer, tick: number) {
  return { info: new Writer().bytes(LABEL).u8(LAYERS.indexOf(layer)).u32(tick).done() }
}

/**
 * Encrypts the payload for the delivery hop, then encrypts the result again for the middle hop.
 * Resolves to undefined if either hop's key is invalid.
 */
export async function sealBoxes(suite: Suite, route: CellRoute, payload: Payload) {
  const { tick, middleKey, deliveryHop, deliveryKey } = route
  const plaintext = new Uint8Array(DELIVERY_BOX_BYTES - SEAL_BYTES)
  PAYLOAD.write(payload, new Writer(plaintext))

  const deliveryBox = await seal(suite, deliveryKey, plaintext, hpkeOptions('delivery', tick))
  if (deliveryBox === undefined) {
    return undefined
  }

  const forward = t.encode(FORWARD, { to: deliveryHop, box: deliveryBox })
  return seal(suite, middleKey, forward, hpkeOptions('middle', tick))
}

/**
 * Decrypts a box. Resolves to undefined if the box was tampered with, or was made for another key,
 * layer or tick.
 */
export async function openBox(
  suite: Suite,
  key: KemKeyPair,
  layer: Layer,
  { tick, box }: { readonly tick: number; readonly box: Uint8Array },
): Promise<BoxContent | undefined> {
  // All cells are padded to the same size, so we cut the box to the size of this layer.
  const sealed = box.subarray(0, layer === 'middle' ? MIDDLE_BOX_BYTES : DELIVERY_BOX_BYTES)
  const plaintext = await open(suite, key, sealed, hpkeOptions(layer, tick))
  if (plaintext === undefined) {
    return undefined
  }

  // Any bytes of the right size are a valid middle box, so this cannot throw.
  if (layer === 'middle') {
    return { kind: 'forward', ...t.decode(FORWARD, plaintext) }
  }

  // The sender may have chosen an unknown kind. `extensible` skips the zeros after `cover`.
  return t.tryDecode(t.extensible(PAYLOAD), plaintext)
}
