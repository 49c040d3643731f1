// The formats and effects of encrypted broadcasts. Encrypted ("sealed") frames travel through the
// room. Keys and key requests ("service messages") travel over the links between members. Both are
// padded to a few fixed sizes.

import { utf8 } from '../base/bytes.ts'
import * as t from '../base/codec.ts'
import type { DropReason } from '../base/drops.ts'
import { NO_BYTES } from '../base/units.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'
import {
  BROADCAST_BYTES_MAX,
  LENGTH_BYTES,
  PADDED_BYTES_MAX,
  SEALED_OVERHEAD_BYTES,
} from './limits.ts'

export type BroadcastEffect =
  /** Send these bytes to the member over its encrypted link, once the link is open. */
  | { readonly kind: 'toMember'; readonly member: string; readonly bytes: Uint8Array }
  /** Send the payload to the room as a broadcast frame. */
  | { readonly kind: 'toRoom'; readonly payload: Uint8Array }
  | { readonly kind: 'deliver'; readonly from: string; readonly data: Uint8Array }
  /** A frame or a service message of this sender was discarded. */
  | { readonly kind: 'drop'; readonly from: string; readonly reason: DropReason }

/**
 * Broadcasts are padded to one of these sizes, because an exact length reveals a lot about a
 * message. Padding at most doubles the size of a message, unless the message is tiny. The smallest
 * size is enough for a short chat message.
 */
export const CLASSES: readonly number[] = [
  64,
  128,
  256,
  512,
  1_024,
  2_048,
  4_096,
  8_192,
  16_384,
  32_768,
  PADDED_BYTES_MAX,
]

/** Pads the bytes to the next size class. Accepts up to BROADCAST_BYTES_MAX bytes. */
export function pad(bytes: Uint8Array): Uint8Array {
  const size = CLASSES.find((each) => each >= bytes.length + LENGTH_BYTES)
  if (size === undefined) throw new RangeError(`at most ${BROADCAST_BYTES_MAX} bytes can be padded`)
  const padded = new Uint8Array(size)
  new DataView(padded.buffer).setUint16(0, bytes.length)
  padded.set(bytes, LENGTH_BYTES)
  return padded
}

/**
 * Removes the padding. Returns undefined if the input is not padded exactly as `pad` would pad it.
 */
export function unpad(padded: Uint8Array): Uint8Array | undefined {
  if (!CLASSES.includes(padded.length)) return undefined
  const length = new DataView(padded.buffer, padded.byteOffset).getUint16(0)
  const end = length + LENGTH_BYTES
  if (CLASSES.find((size) => size >= end) !== padded.length) return undefined
  return padded.subarray(end).every((byte) => byte === 0)
    ? padded.slice(LENGTH_BYTES, end)
    : undefined
}

/** Type numbers are never reused, and differ from those of unencrypted data. */
export const SEALED_FRAME = 0xb1 // 8 key id + 4 counter + ciphertext + 16 tag + 64 signature
export const SERVICE = {
  // 32 room tag + 8 key id + 4 counter + the chain key and the Ed25519 public key, padded
  key: 0xb3,
  want: 0xb4, // 32 room tag + 8 key id + 4 counter + padding
} as const
export type ServiceKind = keyof typeof SERVICE

export const KEY_ID_BYTES = 8
/** A key message holds a chain key and an Ed25519 public key, of 32 bytes each. */
const KEYS_BYTES = 64

/** A position in a key chain: the chain's id and a message counter. */
export interface Position {
  readonly id: Uint8Array
  readonly counter: number
}

/** The id is copied, because a position outlives the message that it came in. */
const position = {
  id: t.mapped(
    t.bytes(KEY_ID_BYTES),
    (id): Uint8Array => id.slice(),
    (id) => id,
  ),
  counter: t.u32,
}
const body = t.mapped(t.rest, (padded) => unpad(padded) ?? t.badValue(), pad)

const FRAME = t.prefixed(SEALED_FRAME, t.record({ ...position, sealed: t.rest }))
const ASSOCIATED_DATA = t.prefixed(
  SEALED_FRAME,
  t.record({ tag: t.rest, sender: t.rest, ...position }),
)
const SERVICE_MESSAGE = t.record({
  kind: t.code(SERVICE),
  tag: t.bytes(SIZES.hash),
  ...position,
  body,
})

export type SealedFrame = t.Infer<typeof FRAME>
export type ServiceMessage = t.Infer<typeof SERVICE_MESSAGE>

/**
 * This label is hashed with the network and the room, so that no message is valid in another room.
 */
const BROADCAST_ROOM = utf8('waypost/1 broadcast room')

/** Returns the hash that identifies a room in service messages without revealing its name. */
export function roomTag(hash: Hash, network: string, room: string): Promise<Uint8Array> {
  const name = utf8(network)
  return hash.sha256(
    BROADCAST_ROOM,
    Uint8Array.of(name.length >>> 8, name.length),
    name,
    utf8(room),
  )
}

export function associatedData(
  tag: Uint8Array,
  sender: Uint8Array,
  { id, counter }: Position,
): Uint8Array {
  return t.encode(ASSOCIATED_DATA, { tag, sender, id, counter })
}

export function writeFrame({ id, counter }: Position, sealed: Uint8Array): Uint8Array {
  return t.encode(FRAME, { id, counter, sealed }, SEALED_OVERHEAD_BYTES + sealed.length)
}

export function readFrame(bytes: Uint8Array): SealedFrame | undefined {
  return CLASSES.includes(bytes.length - SEALED_OVERHEAD_BYTES)
    ? t.tryDecode(FRAME, bytes)
    : undefined
}

export function writeService(
  tag: Uint8Array,
  kind: ServiceKind,
  at: Position,
  body: Uint8Array = NO_BYTES,
): Uint8Array {
  return t.encode(SERVICE_MESSAGE, { kind, tag, ...at, body })
}

/** The returned `tag` is a view of the input, and the other fields are copies. */
export function readService(bytes: Uint8Array): ServiceMessage | undefined {
  const message = t.tryDecode(SERVICE_MESSAGE, bytes)
  return message?.body.length === (message?.kind === 'key' ? KEYS_BYTES : 0) ? message : undefined
}
