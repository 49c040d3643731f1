// The layouts of sealed frames, which go through the room, and of service messages, which go over
// links. Other lengths and sizes are invalid.

import { utf8 } from '../base/bytes.ts'
import { concat, type Hash, SIZES } from '../crypto/suite.ts'
import { BROADCAST_ROOM } from './labels.ts'
import { SEALED_HEADER_BYTES } from './limits.ts'
import { CLASSES, pad, unpad } from './padding.ts'

/** Numbers are never reused, and differ from those of unencrypted data. */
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

/** A chain's id, and its counter. */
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

/** Identifies a room in service messages. It tells nothing to a peer that does not know the room. */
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

/** Returns the room tag of a service message. Undefined if it is no message of broadcasts. */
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

/** Copies the id, because positions are kept longer than their message. */
function readPosition(bytes: Uint8Array, at: number): Position {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  return { id: bytes.slice(at, at + KEY_ID_BYTES), counter: view.getUint32(at + KEY_ID_BYTES) }
}
