// Compresses messages with the platform's DEFLATE, and decompresses those of peers within strict
// bounds.
//
// A compressed body consists of the deflated length (4 bytes), the deflated data and any padding.

import { Reader, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'

/**
 * Maximum decompression ratio. The limit is needed because rate limits and flow control count
 * compressed bytes. If a body compresses by more than this ratio, the sender pads it.
 */
const RATIO_MAX = 32
/**
 * A body is compressed only if that saves at least this fraction of its size, because every
 * receiver has to decompress it.
 */
const SAVING_MIN = 0.2
/**
 * A browser inflates each chunk of input completely before we can count the output, and DEFLATE
 * expands by a factor of up to 1,032. Small chunks keep that overshoot at about 8 MiB.
 */
const CHUNK_BYTES = 8_192

/** Resolves to undefined if compression saves too little. */
export async function compress(plain: Uint8Array): Promise<Uint8Array | undefined> {
  const bytesMax = plain.length * (1 - SAVING_MIN)
  const deflated = await transform(plain, new CompressionStream('deflate-raw'), bytesMax)
  if (deflated === undefined) {
    return undefined
  }

  const lengthMin = Math.ceil(plain.length / RATIO_MAX)
  const padding = new Uint8Array(Math.max(0, lengthMin - deflated.length))

  return new Writer().u32(deflated.length).bytes(deflated).bytes(padding).done()
}

/** Rejects if the body is damaged, or if it expands beyond `bytesMax` or the maximum ratio. */
export async function decompress(body: Uint8Array, bytesMax: number): Promise<Uint8Array> {
  const reader = new Reader(body)
  const deflated = reader.bytes(reader.u32())

  const limit = Math.min(bytesMax, body.length * RATIO_MAX)
  const plain = await transform(deflated, new DecompressionStream('deflate-raw'), limit)

  if (plain === undefined) {
    throw new RangeError('the message body exceeds its size limit when decompressed')
  }

  return plain
}

/**
 * Pipes the bytes through the stream. Gives up and resolves to undefined as soon as the output
 * exceeds `bytesMax`.
 */
function transform(
  bytes: Uint8Array,
  stream: CompressionStream | DecompressionStream,
  bytesMax: number,
): Promise<Uint8Array | undefined> {
  const source = new ReadableStream({
    start(controller) {
      for (let offset = 0; offset < bytes.length; offset += CHUNK_BYTES) {
        controller.enqueue(bytes.subarray(offset, offset + CHUNK_BYTES))
      }

      controller.close()
    },
  })

  return readStream(source.pipeThrough(stream), bytesMax)
}
