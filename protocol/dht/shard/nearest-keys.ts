// Finds the keys that are nearest to a target by XOR distance, using only range scans of a table
// that is sorted by key.
//
// Sort order and XOR distance differ. Of the keys 1000 and 1111, a scan up from the target 0111
// meets 1000 first, although 1111 is nearer. So we flip the first bit in which those keys differ
// from the target, and scan again from 1111.

import { compareDistance, KEY_BITS, keyWithPrefix, lowestKey, sharedBits } from '../key-space.ts'
import type { Key } from '../types.ts'

/**
 * Returns up to `limit` keys, starting at `from`. The range is `from <= key <= to` going up, and
 * `to <= key < from` going down.
 */
type Scan = (from: Key, to: Key, direction: 'up' | 'down', limit: number) => Key[]

/**
 * Returns the keys with the given prefix that are closest to the target by XOR distance, closest
 * first. The prefix is a string of '0' and '1', and the target does not need to have it.
 */
export function nearestKeys(prefix: string, target: Key, limit: number, scan: Scan): Key[] {
  const found: Key[] = []

  // The scans start at `pivot`, and stay among the keys that share its first `fixedBits` bits. It
  // begins as the target, with its first bits replaced by the prefix.
  let pivot = replacePrefix(target, prefix)
  let fixedBits = prefix.length

  while (found.length < limit) {
    const missingCount = limit - found.length

    // We scan in both directions from the pivot. That finds the keys that share the longest
    // prefixes with it, but among keys that share equally many bits, the sort order is not the
    // order of distance. One round may therefore not find all of the nearest keys.
    const { lowest, highest } = rangeSharingBits(pivot, fixedBits)
    const above = scan(pivot, highest, 'up', missingCount)
    const below = scan(pivot, lowest, 'down', missingCount)
    const candidates = [...above, ...below].sort((a, b) => compareDistance(a, b, pivot))
    const best = candidates.slice(0, missingCount)

    const hasScannedAll = above.length < missingCount && below.length < missingCount
    if (hasScannedAll) {
      return [...found, ...best]
    }

    // One of the scans was full, so `best` is not empty.
    const farthest = best.at(-1) as Key
    const farthestSharedBits = sharedBits(farthest, pivot)

    // If even the farthest of `best` is the pivot itself, no key can be nearer.
    if (farthestSharedBits === KEY_BITS) {
      return [...found, ...best]
    }

    // The scans have found every key that shares more bits with the pivot than `farthest` does.
    // Those are certain to be the nearest.
    const nearer = candidates.filter((key) => sharedBits(key, pivot) > farthestSharedBits)
    found.push(...nearer)

    // The remaining keys differ from `pivot` in the next bit. Flipping that bit in `pivot` does not
    // change their order by distance, and moves the next scan into their range.
    pivot = withFlippedBit(pivot, farthestSharedBits)
    fixedBits = farthestSharedBits + 1
  }

  return found
}

function replacePrefix(key: Key, prefix: string): Key {
  return keyWithPrefix(lowestKey(prefix), prefix.length, key)
}

/** Returns the bounds of the keys that share their first `bitCount` bits with this one. */
function rangeSharingBits(key: Key, bitCount: number): { lowest: Key; highest: Key } {
  return { lowest: keyWithPrefix(key, bitCount, 0), highest: keyWithPrefix(key, bitCount, 1) }
}

/** Returns a copy of the key with one bit inverted. Bit 0 is the most significant one. */
function withFlippedBit(key: Uint8Array, bit: number): Uint8Array {
  const byteIndex = Math.floor(bit / 8)
  const mask = 0x80 >>> (bit % 8)

  const flipped = key.slice()
  flipped[byteIndex] = (key[byteIndex] ?? 0) ^ mask
  return flipped
}
