// Generates seeded random content for DHT tests.

import { BLOCK_CHUNK_BYTES, NODE_LINKS } from '../../../client/dht/content/unixfs.ts'

export function noise(length: number, seed = 1): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(length)
  let state = seed

  for (let i = 0; i < length; i++) {
    state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0
    bytes[i] = state >>> 24
  }

  return bytes
}

/** Compares large arrays quickly. Vitest's matchers are too slow for megabytes. */
export const same = (a: Uint8Array, b: Uint8Array) => Buffer.compare(a, b) === 0

/** The lengths at which a tree changes its shape. */
export const CONTENT_LENGTHS = [
  ['a byte', 1],
  ['a chunk', BLOCK_CHUNK_BYTES],
  ['a chunk and a byte', BLOCK_CHUNK_BYTES + 1],
  ['two chunks', 2 * BLOCK_CHUNK_BYTES],
  ['a full node', NODE_LINKS * BLOCK_CHUNK_BYTES],
  ['a full node and a byte', NODE_LINKS * BLOCK_CHUNK_BYTES + 1],
  ['three nodes', 2 * NODE_LINKS * BLOCK_CHUNK_BYTES + 7],
] as const
