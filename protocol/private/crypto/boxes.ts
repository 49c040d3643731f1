// The two encrypted layers ("boxes") of a cell. Each is encrypted with HPKE to one hop, and is valid for one tick only.
//
//   middle box     18,747   delivery hop 32 ‖ delivery box
//   delivery box   17,579   kind 1 ‖ mailbox 32 ‖ put header 26 ‖ envelope 16,384
//   info                    "waypost/1 private" ‖ layer 1 ‖ tick 4

import { concat, Reader, utf8, Writer } from '../../core/base/bytes.ts'
import type { KemKeyPair, Suite } from '../../core/crypto/suite.ts'
import { type PeerId, parsePeerId, peerIdCodec } from '../../core/identity/peer-id.ts'
import { open, seal } from '../../mail/crypto/hpke.ts'
import { LAYERS, type Layer } from '../directory.ts'
import { DELIVERY_BOX_BYTES, MIDDLE_BOX_BYTES, PUT_HEADER_BYTES, SEAL_BYTES } from '../frames.ts'

/** The content of a delivery box. `put` is the body of a request to the mailbox. */
export type Payload =
  | { readonly kind: 'cover' }
  | { readonly kind: 'user'; readonly mailbox: PeerId; readonly envelope: Uint8Array }
  | { readonly kind: 'mailbox'; readonly mailbox: PeerId; readonly put: Uint8Array }

/** The content of a middle box or a delivery box. */
export type BoxContent = Payload | { readonly kind: 'forward'; readonly to: PeerId; readonly box: Uint8Array }

export interface CellRoute {
  readonly tick: number
  readonly middleKey: Uint8Array
  readonly delivery: PeerId
  readonly deliveryKey: Uint8Array
}

const KINDS = ['cover', 'user', 'mailbox'] as const
const LABEL = utf8('waypost/1 private')

function infoOf(layer: Layer, tick: number) {
  return { info: new Writer().bytes(LABEL).u8(LAYERS.indexOf(layer)).u32(tick).done() }
}

/** Returns the middle box, or undefined if a key is invalid. */
export async function sealBoxes(suite: Suite, route: CellRoute, payload: Payload) {
  const { tick, middleKey, delivery, deliveryKey } = route
  const plain = new Uint8Array(DELIVERY_BOX_BYTES - SEAL_BYTES)
  const to = new Writer(plain).u8(KINDS.indexOf(payload.kind))
  if (payload.kind !== 'cover') to.bytes(parsePeerId(payload.mailbox))
  if (payload.kind === 'user') to.bytes(new Uint8Array(PUT_HEADER_BYTES)).bytes(payload.envelope)
  if (payload.kind === 'mailbox') to.bytes(payload.put)
  const inner = await seal(suite, deliveryKey, plain, infoOf('delivery', tick))
  return inner && seal(suite, middleKey, concat([parsePeerId(delivery), inner]), infoOf('middle', tick))
}

/** Returns undefined if the box was tampered with, or was made for another key, layer or tick. */
export async function openBox(
  suite: Suite,
  key: KemKeyPair,
  layer: Layer,
  { tick, box }: { readonly tick: number; readonly box: Uint8Array },
): Promise<BoxContent | undefined> {
  const sealed = box.subarray(0, layer === 'middle' ? MIDDLE_BOX_BYTES : DELIVERY_BOX_BYTES)
  const plain = await open(suite, key, sealed, infoOf(layer, tick))
  if (plain === undefined) return undefined
  const from = new Reader(plain)
  if (layer === 'middle') return { kind: 'forward', to: peerIdCodec.read(from), box: from.rest() }
  const kind = KINDS[from.u8()]
  if (kind === undefined || kind === 'cover') return kind && { kind }
  const mailbox = peerIdCodec.read(from)
  const put = from.rest()
  return kind === 'user'
    ? { kind, mailbox, envelope: put.subarray(PUT_HEADER_BYTES) }
    : { kind, mailbox, put }
}
