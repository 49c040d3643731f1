// Finds the keys that are nearest to a target by XOR distance, using only range scans of a table
// that is sorted by key.

import { compareDistance, KEY_BITS, keyWithPrefix, lowestKey, sharedBits } from '../key-space.ts'
import type { Key } from '../types.ts'

/**
 * Returns up to `limit` keys in a range, in the given direction. `from` is excluded when scanning
 * down.
 */
export type Scan = (from: Key, to: Key, direction: 'up' | 'down', limit: number) => Key[]

/**
 * Returns the keys with the given prefix that are closest to the target by XOR distance, closest
 * first. The target does not need to have that prefix.
 */
export function nearestKeys(prefix: string, target: Key, limit: number, scan: Scan): Key[] {
  const found: Key[] = []
  let depth = prefix.length
  // The scans start at `pivot`, and stay among the keys that share its first `depth` bits. It
  // begins as the target, with its first bits replaced by the prefix.
  let pivot = keyWithPrefix(lowestKey(prefix), depth, target)
  let missingCount = limit

  while (missingCount > 0) {
    // We scan in both directions from the pivot. That finds the keys that share the longest
    // prefixes with it, but among keys that share equally many bits, the sort order is not the
    // order of distance. One round may therefore not find all of the nearest keys.
    const highest = keyWithPrefix(pivot, depth, 1)
    const lowest = keyWithPrefix(pivot, depth, 0)
    const above = scan(pivot, highest, 'up', missingCount)
    const below = scan(pivot, lowest, 'down', missingCount)
    const candidates = [...above, ...below].sort((a, b) => compareDistance(a, b, pivot))

    const hasScannedAll = above.length < missingCount && below.length < missingCount
    const farthestWanted = candidates[missingCount - 1]
    const sharedBitCount =
      farthestWanted === undefined ? KEY_BITS : sharedBits(farthestWanted, pivot)
    const needsOnlyExactMatch = sharedBitCount === KEY_BITS
    if (hasScannedAll || needsOnlyExactMatch) {
      found.push(...candidates.slice(0, missingCount))
      break
    }

    // Keys that share more than `sharedBitCount` bits with `pivot` are all in this scan, and are
    // closer than any others.
    const nearer = candidates.filter((key) => sharedBits(key, pivot) > sharedBitCount)
    found.push(...nearer)
    missingCount -= nearer.length

    // The remaining keys differ from `pivot` in the next bit. Flipping that bit in `pivot` does not
    // change their order by distance, and moves the next scan into their range.
    pivot = withFlippedBit(pivot, sharedBitCount)
    depth = sharedBitCount + 1
  }

  return found
}

/** Returns a copy of the key with one bit inverted. Bit 0 is the most significant one. */
function withFlippedBit(key: Uint8Array, bit: number): Uint8Array {
  const byteIndex = Math.floor(bit / 8)
  const mask = 0x80 >>> (bit % 8)

  const flipped = key.slice()
  flipped[byteIndex] = (key[byteIndex] ?? 0) ^ mask
  return flipped
}
