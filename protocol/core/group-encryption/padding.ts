// Pads broadcasts to one of eleven sizes, because the size of a message tells much about it. Each
// size is twice the one before, so padding at most doubles a message.

import { BROADCAST_BYTES_MAX, LENGTH_BYTES, PADDED_BYTES_MAX } from './limits.ts'

/** The smallest one holds a line of chat, or a chain key with its length. */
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

/** Accepts up to BROADCAST_BYTES_MAX bytes. */
export function pad(bytes: Uint8Array): Uint8Array {
  const size = CLASSES.find((least) => least >= bytes.length + LENGTH_BYTES)
  if (size === undefined) throw new RangeError(`at most ${BROADCAST_BYTES_MAX} bytes can be padded`)
  const padded = new Uint8Array(size)
  new DataView(padded.buffer).setUint16(0, bytes.length)
  padded.set(bytes, LENGTH_BYTES)
  return padded
}

/** Returns undefined if the padding is not exactly what `pad` makes. */
export function unpad(padded: Uint8Array): Uint8Array | undefined {
  if (!CLASSES.includes(padded.length)) return undefined
  const length = new DataView(padded.buffer, padded.byteOffset).getUint16(0)
  const end = length + LENGTH_BYTES
  if (CLASSES.find((least) => least >= end) !== padded.length) return undefined
  return padded.subarray(end).every((byte) => byte === 0) ? padded.slice(LENGTH_BYTES, end) : undefined
}
