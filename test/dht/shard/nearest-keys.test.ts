// Checks the XOR nearest-key search against sorting all keys, with sparse and clustered keys and
// with targets inside and outside the prefix. Also checks how many keys the search reads.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  compareBytes,
  compareDistance,
  hasPrefix,
  keyWithPrefix,
  leadingBits,
  sharedBits,
} from '../../../protocol/dht/key-space.ts'
import { nearestKeys } from '../../../protocol/dht/shard/nearest-keys.ts'
import type { Key } from '../../../protocol/dht/types.ts'
import { cases } from '../../support/cases.ts'
import { keyOf } from '../records/sample-records.ts'

function scanOf(keys: readonly Key[]) {
  const sorted = [...keys].sort(compareBytes)
  const seen = { keys: 0 }
  const scan = (from: Key, to: Key, way: 'up' | 'down', limit: number) => {
    const found =
      way === 'up'
        ? sorted
            .filter((key) => compareBytes(key, from) >= 0 && compareBytes(key, to) <= 0)
            .slice(0, limit)
        : sorted
            .filter((key) => compareBytes(key, from) < 0 && compareBytes(key, to) >= 0)
            .reverse()
            .slice(0, limit)

    seen.keys += found.length
    return found
  }

  return { scan, seen }
}

const prefix = fc.constantFrom('', '0', '0101', '01010', '1111111')
/** Random keys, some of them close together. */
const key = fc
  .tuple(
    fc.nat(),
    fc.constantFrom('', '0101', '010111', '0101110000000001', '01011100000000010', '1111111'),
  )
  .map(([seed, below]) => keyOf(seed, below))

describe('nearest-key search', () => {
  it('returns the same keys as a full sort', async () => {
    await fc.assert(
      fc.property(
        fc.array(key, { maxLength: 60 }),
        key,
        prefix,
        fc.integer({ min: 1, max: 20 }),
        (keys, target, below, limit) => {
          const all = [...new Map(keys.map((each) => [each.join(), each])).values()]
          const { scan } = scanOf(all)
          const wanted = all
            .filter((each) => hasPrefix(below, each))
            .sort((a, b) => compareDistance(a, b, target))
          expect(nearestKeys(below, target, limit, scan).map((each) => each.join())).toEqual(
            wanted.slice(0, limit).map((each) => each.join()),
          )
        },
      ),
      { numRuns: cases(500) },
    )
  })

  it('reads only a few more keys than it returns', () => {
    const { scan, seen } = scanOf(Array.from({ length: 2_000 }, (_, at) => keyOf(at, '0101')))
    for (let at = 0; at < 10; at++) {
      expect(nearestKeys('0101', keyOf(`target ${at}`), 20, scan).length).toBe(20)
    }

    expect(seen.keys / 10).toBeLessThan(180)
  })
})

describe('keyBelow()', () => {
  it('combines the leading bits of one key with the remaining bits of another', async () => {
    await fc.assert(
      fc.property(key, key, fc.integer({ min: 0, max: 256 }), (a, b, bits) => {
        const mixed = keyWithPrefix(a, bits, b)
        expect(sharedBits(a, mixed)).toBeGreaterThanOrEqual(bits)
        expect(leadingBits(mixed, 256)).toBe(leadingBits(a, bits) + leadingBits(b, 256).slice(bits))
      }),
    )
  })
})
