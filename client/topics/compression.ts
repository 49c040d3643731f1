
import { Reader, Writer } from '../../protocol/core/base/bytes.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import { BODY_BYTES_MAX, INFLATED_BYTES_MAX } from '../../protocol/topics/limits.ts'

/**
 * Rate limits count compressed bytes, so a body may inflate by this factor at bytesMax. Publishers pad bodies
 * that compress better.
 */
const INFLATION_MAX = 32
/** Compression must save at least this fraction to be worth decompressing at every subscriber. */
const SAVING_MIN = 0.2

/**
 * Returns the deflated length (2 bytes), the deflated data and any padding, or undefined if compression saves
 * too little.
 */
export async function compress(plain: Uint8Array): Promise<Uint8Array | undefined> {
  const bytesMax = Math.min(BODY_BYTES_MAX, plain.length * (1 - SAVING_MIN))
  const deflated = await transform(plain, new CompressionStream('deflate-raw'), bytesMax)
  if (deflated === undefined) return undefined
  const padding = new Uint8Array(Math.max(0, Math.ceil(plain.length / INFLATION_MAX) - deflated.length))
  return new Writer().u16(deflated.length).bytes(deflated).bytes(padding).done()
}

/** Rejects if the body is damaged, or inflates too far. */
export async function decompress(body: Uint8Array): Promise<Uint8Array> {
  const reader = new Reader(body)
  const bytesMax = Math.min(INFLATED_BYTES_MAX, body.length * INFLATION_MAX)
  const plain = await transform(reader.bytes(reader.u16()), new DecompressionStream('deflate-raw'), bytesMax)
  if (plain === undefined) throw new RangeError('the message body exceeds its size limit when decompressed')
  return plain
}

/**
 * Pipes the bytes through the stream. Gives up and resolves to undefined as soon as the output exceeds
 * `bytesMax`.
 */
async function transform(
  bytes: Uint8Array,
  stream: CompressionStream | DecompressionStream,
  bytesMax: number,
): Promise<Uint8Array | undefined> {
  const reader = new Blob([bytes as Uint8Array<ArrayBuffer>]).stream().pipeThrough(stream).getReader()
  const chunks: Uint8Array[] = []
  let length = 0
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    length += next.value.length
    // Cancelling only frees the stream. If that fails, the result is the same.
    if (length > bytesMax) return void reader.cancel().catch(() => {})
    chunks.push(next.value)
  }
  return concat(chunks)
}
