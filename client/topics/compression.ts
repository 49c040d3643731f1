// Compresses the body of a message. A compressed body is: length 2, deflate, padding.
//
// Rate limits count the bytes that travel. So a body may inflate only by a fixed factor, and a publisher pads one that shrinks more.

import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import { BODY_BYTES_MAX, INFLATED_BYTES_MAX } from '../../protocol/topics/limits.ts'

const INFLATION_MAX = 32
/** Compression must save this part, or subscribers would inflate for nothing. */
const SAVING_MIN = 0.2

/** Resolves to undefined if compression does not pay. */
export async function compress(plain: Uint8Array): Promise<Uint8Array | undefined> {
  const most = Math.min(BODY_BYTES_MAX, plain.length * (1 - SAVING_MIN))
  const deflated = await transform(plain, new CompressionStream('deflate-raw'), most)
  if (deflated === undefined) return undefined
  const padding = new Uint8Array(Math.max(0, Math.ceil(plain.length / INFLATION_MAX) - deflated.length))
  return new Writer().u16(deflated.length).bytes(deflated).bytes(padding).done()
}

/** Rejects if the body is damaged, or inflates too far. */
export async function decompress(body: Uint8Array): Promise<Uint8Array> {
  const reader = new Reader(body)
  const most = Math.min(INFLATED_BYTES_MAX, body.length * INFLATION_MAX)
  const plain = await transform(reader.bytes(reader.u16()), new DecompressionStream('deflate-raw'), most)
  if (plain === undefined) throw new RangeError('the body inflates too far')
  return plain
}

/** Stops, and resolves to undefined, as soon as the result has more than `most` bytes. */
async function transform(
  bytes: Uint8Array,
  stream: CompressionStream | DecompressionStream,
  most: number,
): Promise<Uint8Array | undefined> {
  const reader = new Blob([bytes as Uint8Array<ArrayBuffer>]).stream().pipeThrough(stream).getReader()
  const chunks: Uint8Array[] = []
  let length = 0
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    length += next.value.length
    // Cancelling only frees the stream. If that fails, the result is the same.
    if (length > most) return void reader.cancel().catch(() => {})
    chunks.push(next.value)
  }
  return concat(chunks)
}
