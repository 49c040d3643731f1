// Key arithmetic for the DHT: prefixes (written as strings of zeros and ones), XOR distances, and
// the names of shard objects.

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
  return `${network}/dht/${region === '' ? '' : `${region}/`}${prefix}`
}

/**
 * Parses the name of a shard object. Returns undefined for any other name, such as the name of the
 * health check's object.
 */
export function shardAddressOf(name: string | null | undefined): ShardAddress | undefined {
  const [network = '', dht = '', ...more] = (name ?? '').split('/')
  const [prefix = '', region = '', ...rest] = more.toReversed()
  if (!isNetworkName(network) || dht !== 'dht' || !isPrefix(prefix) || rest.length > 0) {
    return undefined
  }

  if (more.length === 2 ? !isRegion(region) : region !== '') {
    return undefined
  }

  return { network, region: region as Region | '', prefix }
}

export function isPrefix(text: string): boolean {
  return text.length >= SHARD_ROOT_BITS && text.length <= SHARD_BITS_MAX && /^[01]*$/.test(text)
}

export function isRoot(prefix: string): boolean {
  return prefix.length === SHARD_ROOT_BITS
}

export function parentOf(prefix: string): string | undefined {
  return isRoot(prefix) ? undefined : prefix.slice(0, -1)
}

/** The sixteen root shards of every network. */
export const ROOTS: readonly string[] = Array.from({ length: 2 ** SHARD_ROOT_BITS }, (_, at) =>
  at.toString(2).padStart(SHARD_ROOT_BITS, '0'),
)

export function bitOf(key: Key, at: number): 0 | 1 {
  return (((key[at >>> 3] ?? 0) >>> (7 - (at & 7))) & 1) as 0 | 1
}

/** Returns the first `bits` bits of a key as a string of zeros and ones. */
export function bitsOf(key: Key, bits: number): string {
  let text = ''
  for (let at = 0; at < bits; at++) {
    text += bitOf(key, at)
  }

  return text
}

export function rootOf(key: Key): string {
  return bitsOf(key, SHARD_ROOT_BITS)
}

export function hasPrefix(prefix: string, key: Key): boolean {
  for (let at = 0; at < prefix.length; at++) {
    if (bitOf(key, at) !== Number(prefix[at])) {
      return false
    }
  }

  return true
}

export function sharedBits(a: Key, b: Key): number {
  for (let at = 0; at < KEY_BYTES; at++) {
    const differing = (a[at] ?? 0) ^ (b[at] ?? 0)
    if (differing !== 0) {
      return at * 8 + Math.clz32(differing) - 24
    }
  }

  return KEY_BITS
}

/**
 * Returns a key that begins with the first `bits` bits of `first`. The remaining bits are all 0,
 * all 1, or copied from the key `rest`.
 */
export function keyBelow(first: Key, bits: number, rest: 0 | 1 | Key): Uint8Array {
  const key =
    typeof rest === 'number' ? new Uint8Array(KEY_BYTES).fill(rest === 0 ? 0 : 0xff) : rest.slice()
  const whole = bits >>> 3
  key.set(first.subarray(0, whole))

  const left = bits & 7
  if (left > 0) {
    const mask = 0xff << (8 - left)
    key[whole] = ((first[whole] ?? 0) & mask) | ((key[whole] ?? 0) & ~mask)
  }

  return key
}

/** Returns the lowest key that has the given prefix. */
export function firstBelow(prefix: string): Uint8Array {
  const key = new Uint8Array(KEY_BYTES)
  for (let at = 0; at < prefix.length; at++) {
    if (prefix[at] === '1') {
      key[at >>> 3] = (key[at >>> 3] ?? 0) | (0x80 >>> (at & 7))
    }
  }

  return key
}

/** Returns a negative number if `a` is nearer to the target than `b`. */
export function compareDistance(a: Key, b: Key, target: Key): number {
  for (let at = 0; at < KEY_BYTES; at++) {
    const aim = target[at] ?? 0
    const difference = ((a[at] ?? 0) ^ aim) - ((b[at] ?? 0) ^ aim)
    if (difference !== 0) {
      return difference
    }
  }

  return 0
}

/** Compares byte strings lexicographically. Returns a negative number if `a` sorts before `b`. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  for (let at = 0; at < a.length && at < b.length; at++) {
    const difference = (a[at] as number) - (b[at] as number)
    if (difference !== 0) {
      return difference
    }
  }

  return a.length - b.length
}

/**
 * Converts bytes to a string for use as a map key. Each byte becomes one character, so the strings
 * sort in the same order as the bytes.
 */
export function keyText(bytes: Uint8Array): string {
  let [text, at] = ['', 0]

  // This loop is unrolled because it runs ten times per provided key. Spreading the bytes into one
  // call would be seven times slower.
  for (; at + 8 <= bytes.length; at += 8) {
    text += String.fromCharCode(
      bytes[at] as number,
      bytes[at + 1] as number,
      bytes[at + 2] as number,
      bytes[at + 3] as number,
      bytes[at + 4] as number,
      bytes[at + 5] as number,
      bytes[at + 6] as number,
      bytes[at + 7] as number,
    )
  }

  for (; at < bytes.length; at++) {
    text += String.fromCharCode(bytes[at] as number)
  }

  return text
}
