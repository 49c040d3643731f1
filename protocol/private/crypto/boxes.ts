// Encrypts and decrypts the two nested layers ("boxes") of a cell, as in onion routing. Each box is
// encrypted with HPKE to one hop, and is valid for one *tick* only, which is the interval in which
// each user sends one cell.
//
//   middle box     18,747   delivery hop 32 ‖ delivery box
//   delivery box   17,579   kind 1 ‖ mailbox 32 ‖ put header 26 ‖ envelope 16,384
//   info                    "waypost/1 private" ‖ layer 1 ‖ tick 4
//
// A *cell* is the fixed-size packet of private routes, and *hops* are the peers that forward it.
// The middle hop opens the outer box, and the delivery hop the inner one. Numbers are sizes in
// bytes.

import { concat, utf8, Writer } from '../../core/base/bytes.ts'
import * as t from '../../core/base/codec.ts'
import { open, seal } from '../../core/crypto/hpke.ts'
import type { KemKeyPair, Suite } from '../../core/crypto/suite.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { LAYERS, type Layer } from '../directory.ts'
import { DELIVERY_BOX_BYTES, MIDDLE_BOX_BYTES, PUT_HEADER_BYTES, SEAL_BYTES } from '../frames.ts'

/**
 * An envelope for a mailbox is preceded by the header of the request that stores it (the "put
 * header"). An envelope for a connected user needs no header, but gets zeros in its place, so that
 * the envelope always starts at the same offset.
 */
const BARE_ENVELOPE = t.mapped(
  t.rest,
  (put) => put.subarray(PUT_HEADER_BYTES),
  (envelope) => concat([new Uint8Array(PUT_HEADER_BYTES), envelope]),
)
/** The content of a delivery box. `put` is the body of a request to the mailbox. */
export const PAYLOAD = t.union({
  cover: {},
  user: { mailbox: peerIdCodec, envelope: BARE_ENVELOPE },
  mailbox: { mailbox: peerIdCodec, put: t.rest },
})
export type Payload = t.Infer<typeof PAYLOAD>
/** The content of a middle box. */
export const FORWARD = t.record({ to: peerIdCodec, box: t.rest })

export type BoxContent = Payload | ({ readonly kind: 'forward' } & t.Infer<typeof FORWARD>)

export interface CellRoute {
  readonly tick: number
  readonly middleKey: Uint8Array
  readonly delivery: PeerId
  readonly deliveryKey: Uint8Array
}

const LABEL = utf8('waypost/1 private')

function hpkeOptions(layer: Layer, tick: number) {
  return { info: new Writer().bytes(LABEL).u8(LAYERS.indexOf(layer)).u32(tick).done() }
}

/**
 * Encrypts the payload for the delivery hop, then encrypts the result again for the middle hop.
 * Resolves to undefined if either hop's key is invalid.
 */
export async function sealBoxes(suite: Suite, route: CellRoute, payload: Payload) {
  const { tick, middleKey, delivery, deliveryKey } = route
  const plaintext = new Uint8Array(DELIVERY_BOX_BYTES - SEAL_BYTES)
  PAYLOAD.write(payload, new Writer(plaintext))

  const deliveryBox = await seal(suite, deliveryKey, plaintext, hpkeOptions('delivery', tick))
  if (deliveryBox === undefined) {
    return undefined
  }

  const forward = t.encode(FORWARD, { to: delivery, box: deliveryBox })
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

  if (layer === 'middle') {
    return { kind: 'forward', ...t.decode(FORWARD, plaintext) }
  }

  return t.tryDecode(t.extensible(PAYLOAD), plaintext)
}
