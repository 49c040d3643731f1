// Frames on the socket of a document. Each has 1 byte of type, a big-endian number of 4 bytes, and a payload.

import { concat, SIZES } from '../core/crypto/suite.ts'
import { nameOf } from '../core/wire/frame-registry.ts'

/** Prefix of the subprotocol that holds the access key, in base64url. */
export const ACCESS_KEY_PREFIX = 'waypost.document.'

const TYPES = {
  // To the edge
  read: 0x80, //     seq of the last entry that the client has, and its tag
  append: 0x81, //   0, a sealed edit
  // Both ways
  live: 0x82, //     the sender's address (to the edge: 0), a sealed edit or awareness update
  // From the edge
  joined: 0x83, //   number of other sockets. Goes to the new socket too
  left: 0x84, //     address of the socket that closed
  page: 0x85, //     seq before the first entry, repeated: 4 length + entry. The client reads on
  lastPage: 0x86, // the same. From now on the edge sends each new entry as a last page
  reset: 0x87, //    0. The log does not have the entry that `read` named
  full: 0x88, //     0. The entry was not stored
  readOnly: 0x89, // 0. The same, because the user lacks the right `send`
} as const

export interface DocumentFrame {
  readonly kind: keyof typeof TYPES
  readonly number: number
  readonly payload: Uint8Array
}

function u32(number: number): Uint8Array {
  return Uint8Array.of(number >>> 24, number >>> 16, number >>> 8, number)
}

function u32At(bytes: Uint8Array, at: number): number {
  return new DataView(bytes.buffer, bytes.byteOffset).getUint32(at)
}

export function documentFrame(
  kind: DocumentFrame['kind'],
  number = 0,
  payload: Uint8Array = new Uint8Array(),
): Uint8Array<ArrayBuffer> {
  return concat([Uint8Array.of(TYPES[kind]), u32(number), payload])
}

export function parseDocumentFrame(bytes: Uint8Array): DocumentFrame | undefined {
  const kind = nameOf(TYPES, bytes[0] ?? 0)
  if (kind === undefined || bytes.length < 5) return undefined
  return { kind, number: u32At(bytes, 1), payload: bytes.subarray(5) }
}

export function joinEntries(entries: readonly Uint8Array[]): Uint8Array {
  return concat(entries.flatMap((entry) => [u32(entry.length), entry]))
}

/** A truncated entry is returned too. It fails to decrypt. */
export function splitEntries(page: Uint8Array): Uint8Array[] {
  const entries: Uint8Array[] = []
  for (let at = 0; at + 4 <= page.length; ) {
    const end = at + 4 + u32At(page, at)
    entries.push(page.subarray(at + 4, end))
    at = end
  }
  return entries
}

/** Each entry has a new nonce. So its authentication tag identifies it, and shows if a log was replaced. */
export function entryTag(entry: Uint8Array): Uint8Array {
  return entry.slice(-SIZES.tag)
}
