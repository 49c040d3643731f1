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
  let aim = keyWithPrefix(lowestKey(prefix), depth, target)
  let wanted = limit

  while (wanted > 0) {
    const above = scan(aim, keyWithPrefix(aim, depth, 1), 'up', wanted)
    const below = scan(aim, keyWithPrefix(aim, depth, 0), 'down', wanted)
    const around = [...above, ...below].sort((a, b) => compareDistance(a, b, aim))

    const hasScannedAll = above.length < wanted && below.length < wanted
    const last = around[wanted - 1]
    const shared = last === undefined ? KEY_BITS : sharedBits(last, aim)
    if (hasScannedAll || shared === KEY_BITS) {
      found.push(...around.slice(0, wanted))
      break
    }

    // Keys that share more than `shared` bits with `aim` are all in this scan, and are closer than
    // any others.
    const nearer = around.filter((key) => sharedBits(key, aim) > shared)
    found.push(...nearer)
    wanted -= nearer.length

    // The remaining keys differ from `aim` in the next bit. Flipping that bit in `aim` does not
    // change their order by distance, and moves the next scan into their range.
    aim = aim.slice()
    aim[shared >>> 3] = (aim[shared >>> 3] ?? 0) ^ (0x80 >>> (shared & 7))
    depth = shared + 1
  }

  return found
}
