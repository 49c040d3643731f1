// Reads a stream of untrusted length into memory. Like promises.ts, this is a helper for hosts, and
// machines never import it.

import { concat } from './formats/bytes.ts'

/**
 * The part of `ReadableStream` that is needed here. protocol/ is compiled without the DOM's types.
 */
export interface ByteStream {
  getReader(): {
    read(): Promise<{ readonly value?: Uint8Array | undefined }>
    cancel(): Promise<void>
  }
}

/**
 * Returns all bytes of a stream. As soon as they exceed `bytesMax`, it cancels the stream and
 * returns undefined instead.
 *
 * @param stream May be null, like the `body` of an empty response.
 */
export async function readStream(
  stream: ByteStream | null,
  bytesMax: number,
): Promise<Uint8Array | undefined> {
  const reader = stream?.getReader()
  const chunks: Uint8Array[] = []
  let length = 0

  while (length <= bytesMax) {
    const result = await reader?.read()
    const chunk = result?.value
    if (chunk === undefined) {
      return concat(chunks)
    }

    chunks.push(chunk)
    length += chunk.length
  }

  // We cancel only to free the stream, so a failure to cancel does not affect the result.
  reader?.cancel().catch(() => {})
  return undefined
}
