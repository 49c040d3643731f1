// Helpers for the tests of attachments that use a real edge.

import { createHash } from 'node:crypto'
import type { TestEdge } from '../../../cli/test-edge.ts'

export async function digestOf(stream: ReadableStream<Uint8Array>): Promise<string> {
  const hash = createHash('sha256')
  await stream.pipeTo(new WritableStream({ write: (bytes) => void hash.update(bytes) }))
  return hash.digest('hex')
}

/** Returns the size of the attachments' databases. */
export async function storedBytesAt(edge: TestEdge): Promise<number> {
  return (await edge.meters()).by.storedBytes['ServiceObject#attachment'] ?? 0
}

export async function chargedBytesAt(edge: TestEdge): Promise<number> {
  return (await edge.meters()).chargedBytes
}
