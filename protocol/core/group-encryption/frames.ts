// The formats and effects of encrypted broadcasts. Sealed frames travel through the room, and service messages, which
// carry keys, travel over the pairwise links. Both are padded to a few fixed sizes.

import { concat, utf8 } from '../base/bytes.ts'
import { type Hash, SIZES } from '../crypto/suite.ts'
import { BROADCAST_BYTES_MAX, LENGTH_BYTES, PADDED_BYTES_MAX, SEALED_HEADER_BYTES } from './limits.ts'

const BROADCAST_DROPS = [
  'malformed', // wrong layout, size or padding
  'wrong-room', // a service message for another room
  'not-a-member', // the sender did not appear in the room's roster in time
  'no-key', // the key did not arrive in time
  'too-much-held', // too many frames are waiting for keys, or for their sender to join
  'overloaded', // frames arrive faster than they are decrypted
  'earlier', // sent before the point where our key starts, probably before we joined
  'passed', // this frame or a later one has already been received
  'too-far', // too many preceding broadcasts were lost, or the frame is forged
  'unopened', // decryption failed, because it was modified or is from another sender
  'key-erased', // its key was replaced and erased
  'key-known', // a key that we already have
  'unwanted', // a key request that comes from a former member, while we have no key, or too soon after the last
] as const

export type BroadcastDrop = (typeof BROADCAST_DROPS)[number]

export type BroadcastEffect =
  /** Send these bytes to the member over its encrypted link, once that is open. */
  | { readonly kind: 'toMember'; readonly member: string; readonly bytes: Uint8Array }
  /** Send the payload to the room as a broadcast frame. */
  | { readonly kind: 'toRoom'; readonly payload: Uint8Array }
  | { readonly kind: 'deliver'; readonly from: string; readonly data: Uint8Array }
  /** A frame or a service message of this sender was discarded. */
  | { readonly kind: 'drop'; readonly from: string; readonly reason: BroadcastDrop }

/**
 * Broadcasts are padded to one of these sizes, because an exact length reveals a lot about a message. Padding at most
 * doubles a message. The smallest size holds a line of chat or a chain key.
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
  const size = CLASSES.find((least) => least >= bytes.length + LENGTH_BYTES)
  if (size === undefined) throw new RangeError(`at most ${BROADCAST_BYTES_MAX} bytes can be padded`)
  const padded = new Uint8Array(size)
  new DataView(padded.buffer).setUint16(0, bytes.length)
  padded.set(bytes, LENGTH_BYTES)
  return padded
}

/** Removes the padding. Returns undefined unless it is exactly what `pad` produces. */
export function unpad(padded: Uint8Array): Uint8Array | undefined {
  if (!CLASSES.includes(padded.length)) return undefined
  const length = new DataView(padded.buffer, padded.byteOffset).getUint16(0)
  const end = length + LENGTH_BYTES
  if (CLASSES.find((least) => least >= end) !== padded.length) return undefined
  return padded.subarray(end).every((byte) => byte === 0) ? padded.slice(LENGTH_BYTES, end) : undefined
}

/** Type numbers are never reused, and differ from those of unencrypted data. */
export const SEALED_FRAME = 0xb1 // 8 key id + 4 counter + ciphertext + 16 tag
export const SERVICE = {
  key: 0xb3, // 32 room tag + 8 key id + 4 counter + the padded chain key
  want: 0xb4, // 32 room tag + 8 key id + 4 counter + padding
} as const
export type ServiceKind = keyof typeof SERVICE

export const KEY_ID_BYTES = 8
const COUNTER_BYTES = 4
const TAG_AT = 1
const POSITION_AT = TAG_AT + SIZES.hash
export const SERVICE_HEADER_BYTES = POSITION_AT + KEY_ID_BYTES + COUNTER_BYTES

/** A position in a key chain: the chain's id and a message counter. */
export interface Position {
  readonly id: Uint8Array
  readonly counter: number
}

export interface SealedFrame extends Position {
  readonly sealed: Uint8Array
}

export interface ServiceMessage extends Position {
  readonly kind: ServiceKind
  readonly body: Uint8Array
}

/** This label is hashed with the network and the room, so that no message is valid in another room. */
const BROADCAST_ROOM = utf8('waypost/1 broadcast room')

/** Returns the hash that identifies a room in service messages without revealing its name. */
export function roomTag(hash: Hash, network: string, room: string): Promise<Uint8Array> {
  const name = utf8(network)
  return hash.sha256(BROADCAST_ROOM, Uint8Array.of(name.length >>> 8, name.length), name, utf8(room))
}

export function associatedData(tag: Uint8Array, sender: Uint8Array, position: Position): Uint8Array {
  return concat([Uint8Array.of(SEALED_FRAME), tag, sender, writePosition(position)])
}

export function writeFrame(position: Position, sealed: Uint8Array): Uint8Array {
  return concat([Uint8Array.of(SEALED_FRAME), writePosition(position), sealed])
}

export function readFrame(bytes: Uint8Array): SealedFrame | undefined {
  if (bytes[0] !== SEALED_FRAME) return undefined
  const sealed = bytes.subarray(SEALED_HEADER_BYTES)
  return CLASSES.includes(sealed.length - SIZES.tag) ? { ...readPosition(bytes, 1), sealed } : undefined
}

export function writeService(
  tag: Uint8Array,
  kind: ServiceKind,
  position: Position,
  body: Uint8Array = new Uint8Array(),
): Uint8Array {
  return concat([Uint8Array.of(SERVICE[kind]), tag, writePosition(position), pad(body)])
}

export function readService(bytes: Uint8Array): ServiceMessage | undefined {
  const kind = kindOf(bytes)
  if (kind === undefined) return undefined
  const body = unpad(bytes.subarray(SERVICE_HEADER_BYTES))
  if (body?.length !== (kind === 'key' ? SIZES.hash : 0)) return undefined
  return { kind, ...readPosition(bytes, POSITION_AT), body }
}

/** Returns the room tag of a service message, or undefined if the message is not about broadcasts. */
export function serviceTag(bytes: Uint8Array): Uint8Array | undefined {
  const short = bytes.length < SERVICE_HEADER_BYTES
  return short || kindOf(bytes) === undefined ? undefined : bytes.subarray(TAG_AT, POSITION_AT)
}

function kindOf(bytes: Uint8Array): ServiceKind | undefined {
  return (Object.keys(SERVICE) as ServiceKind[]).find((kind) => SERVICE[kind] === bytes[0])
}

function writePosition({ id, counter }: Position): Uint8Array {
  const bytes = new Uint8Array(KEY_ID_BYTES + COUNTER_BYTES)
  bytes.set(id)
  new DataView(bytes.buffer).setUint32(KEY_ID_BYTES, counter)
  return bytes
}

/** Copies the id, because a position outlives the message that it came in. */
function readPosition(bytes: Uint8Array, at: number): Position {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  return { id: bytes.slice(at, at + KEY_ID_BYTES), counter: view.getUint32(at + KEY_ID_BYTES) }
}
