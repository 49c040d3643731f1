// Key arithmetic for the DHT: prefixes, XOR distances, and the names of shards.

import { isNetworkName } from '../core/base/names.ts'
import { isRegion, type Region } from '../core/edge/regions.ts'
import type { Key } from './types.ts'

/**
 * Maximum length of a shard prefix in bits, which allows 65,536 shards. A shard at this depth
 * cannot split, and answers `busy` when it is full.
 */
export const SHARD_BITS_MAX = 16

/**
 * Prefix length of the root shards. Four bits give sixteen root shards, which spread the load of a
 * small network and cost nothing until they are written to.
 */
const SHARD_ROOT_BITS = 4

export const KEY_BYTES = 32
export const KEY_BITS = KEY_BYTES * 8

// ---- shards, each of which holds the keys that start with its prefix

export interface ShardAddress {
  readonly network: string
  /** The shard's region, or an empty string for a deployment's first or only region. */
  readonly region: Region | ''
  readonly prefix: string
}

/**
 * Returns the name of a shard's Durable Object. A network's name has no slash, so shards of two
 * networks never share a name.
 */
export function shardObjectName(network: string, prefix: string, region: Region | '' = ''): string {
  return region === '' ? `${network}/dht/${prefix}` : `${network}/dht/${region}/${prefix}`
}

/**
 * Parses the name of a shard object. Returns undefined for any other name, such as the name of the
 * health check's object.
 */
export function parseShardName(name: string | null | undefined): ShardAddress | undefined {
  const [network = '', feature = '', ...path] = (name ?? '').split('/')
  if (!isNetworkName(network) || feature !== 'dht') {
    return undefined
  }

  // The rest is either `prefix` or `region/prefix`.
  const prefix = path.at(-1) ?? ''
  if (!isPrefix(prefix)) {
    return undefined
  }

  if (path.length === 1) {
    return { network, region: '', prefix }
  }

  const region = path[0] ?? ''
  return path.length === 2 && isRegion(region) ? { network, region, prefix } : undefined
}

function isPrefix(text: string): boolean {
  return text.length >= SHARD_ROOT_BITS && text.length <= SHARD_BITS_MAX && /^[01]*$/.test(text)
}

export function isRoot(prefix: string): boolean {
  return prefix.length === SHARD_ROOT_BITS
}

export function parentPrefix(prefix: string): string | undefined {
  return isRoot(prefix) ? undefined : prefix.slice(0, -1)
}

/** The sixteen root shards of every network. */
export const ROOTS: readonly string[] = Array.from({ length: 2 ** SHARD_ROOT_BITS }, (_, index) =>
  index.toString(2).padStart(SHARD_ROOT_BITS, '0'),
)

// ---- bits and distances of keys

/** Bits are numbered from the most significant bit of the first byte. */
export function bitAt(key: Key, index: number): 0 | 1 {
  const byte = key[index >>> 3] ?? 0
  const shift = 7 - (index & 7)
  return ((byte >>> shift) & 1) as 0 | 1
}

/** Returns the first `bitCount` bits of a key as a string of zeros and ones. */
export function leadingBits(key: Key, bitCount: number): string {
  let text = ''
  for (let index = 0; index < bitCount; index++) {
    text += bitAt(key, index)
  }

  return text
}

export function rootPrefix(key: Key): string {
  return leadingBits(key, SHARD_ROOT_BITS)
}

export function hasPrefix(prefix: string, key: Key): boolean {
  for (let index = 0; index < prefix.length; index++) {
    if (bitAt(key, index) !== Number(prefix[index])) {
      return false
    }
  }

  return true
}

/** Returns the number of leading bits that two keys have in common. */
export function sharedBits(a: Key, b: Key): number {
  for (let index = 0; index < KEY_BYTES; index++) {
    const differing = (a[index] ?? 0) ^ (b[index] ?? 0)
    if (differing !== 0) {
      // `clz32` counts the zeros of a 32-bit number, 24 of which lie above the byte.
      return index * 8 + Math.clz32(differing) - 24
    }
  }

  return KEY_BITS
}

/**
 * Returns a key that begins with the first `bitCount` bits of `prefixKey`. The remaining bits are
 * all 0, all 1, or copied from the key `rest`.
 */
export function keyWithPrefix(prefixKey: Key, bitCount: number, rest: 0 | 1 | Key): Uint8Array {
  const key = typeof rest === 'number' ? keyFilledWith(rest) : rest.slice()

  const wholeBytes = bitCount >>> 3
  key.set(prefixKey.subarray(0, wholeBytes))

  // If the prefix ends inside a byte, only that byte's upper bits come from `prefixKey`.
  const extraBits = bitCount & 7
  if (extraBits > 0) {
    const mask = 0xff << (8 - extraBits)
    const upperBits = (prefixKey[wholeBytes] ?? 0) & mask
    const lowerBits = (key[wholeBytes] ?? 0) & ~mask
    key[wholeBytes] = upperBits | lowerBits
  }

  return key
}

function keyFilledWith(bit: 0 | 1): Uint8Array {
  return new Uint8Array(KEY_BYTES).fill(bit === 0 ? 0 : 0xff)
}

/** Returns the lowest key that has the given prefix. */
export function lowestKey(prefix: string): Uint8Array {
  const key = new Uint8Array(KEY_BYTES)
  for (let index = 0; index < prefix.length; index++) {
    if (prefix[index] === '1') {
      const byteIndex = index >>> 3
      const bitMask = 0x80 >>> (index & 7)
      key[byteIndex] = (key[byteIndex] ?? 0) | bitMask
    }
  }

  return key
}

/** Returns a negative number if `a` is nearer to the target than `b`. */
export function compareDistance(a: Key, b: Key, target: Key): number {
  for (let index = 0; index < KEY_BYTES; index++) {
    const targetByte = target[index] ?? 0
    const difference = ((a[index] ?? 0) ^ targetByte) - ((b[index] ?? 0) ^ targetByte)
    if (difference !== 0) {
      return difference
    }
  }

  return 0
}

/** Compares byte strings lexicographically. Returns a negative number if `a` sorts before `b`. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  for (let index = 0; index < a.length && index < b.length; index++) {
    const difference = (a[index] as number) - (b[index] as number)
    if (difference !== 0) {
      return difference
    }
  }

  return a.length - b.length
}
