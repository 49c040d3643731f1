// How a file is divided into chunks, and how much each of them takes at the edge.

import { SIZES } from '../core/crypto/suite.ts'
import { CHUNK_BYTES } from './limits.ts'

/** Each encrypted chunk also holds the hash of the next one, and a tag. */
export const CHUNK_OVERHEAD_BYTES = SIZES.hash + SIZES.tag

/** An empty file has one empty chunk. */
export function chunkCount(size: number): number {
  return Math.max(1, Math.ceil(size / CHUNK_BYTES))
}

export function chunkIndexes(size: number): number[] {
  return Array.from({ length: chunkCount(size) }, (_, index) => index)
}

export function sealedLength(size: number, index: number): number {
  return Math.min(CHUNK_BYTES, size - index * CHUNK_BYTES) + CHUNK_OVERHEAD_BYTES
}
