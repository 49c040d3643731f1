// Tests expiry, eviction and invalidation in the record cache.

import { describe, expect, it } from 'vitest'
import { RecordCache, toCacheKey } from '../../../protocol/dht/record-cache.ts'
import { VALUE_TAG } from '../../../protocol/dht/records/record.ts'

const NAME = 2
const record = (bytes: number, expiresAtMs: number, tag = VALUE_TAG) =>
  ({ kind: 'record', bytes: new Uint8Array(bytes).with(0, tag), expiresAtMs }) as const

describe('record cache', () => {
  it('caches values until they expire, but caches signed records only briefly', () => {
    const hot = new RecordCache(10_000, 10)
    hot.set('value', record(1, 1_000), 0)
    hot.set('name', record(1, 1_000, NAME), 0)
    hot.set('short', record(1, 5, NAME), 0)
    expect([hot.get('name', 9), hot.get('short', 4), hot.get('value', 999)]).not.toContain(
      undefined,
    )
    expect([hot.get('name', 10), hot.get('short', 5), hot.get('value', 1_000)]).toEqual([
      undefined,
      undefined,
      undefined,
    ])
  })

  it('evicts the least recently read record when it is full', () => {
    const hot = new RecordCache(3_500, 10)
    for (const name of ['a', 'b', 'c']) {
      hot.set(name, record(1_000, 100), 0)
    }

    expect(hot.get('a', 1)).toBeDefined()
    hot.set('d', record(1_000, 100), 1)
    expect(['a', 'b', 'c', 'd'].filter((name) => hot.get(name, 2) !== undefined)).toEqual([
      'a',
      'c',
      'd',
    ])
  })

  it('invalidates a key when it is written, and stores a repeated record once', () => {
    const hot = new RecordCache(2_300, 10)
    const [a, b] = [Uint8Array.of(1), Uint8Array.of(2)].map((key) =>
      toCacheKey('net', { key }),
    ) as [string, string]

    for (let i = 0; i < 10; i++) {
      hot.set(a, record(1_000, 100), 0)
    }

    hot.set(b, record(1_000, 100), 0)
    expect(hot.get(a, 1)).toBeDefined()
    hot.forget('net', Uint8Array.of(1))
    expect(hot.get(a, 1)).toBeUndefined()
    expect(hot.get(b, 1)).toBeDefined()
  })

  it('stores the answer to each kind of request separately, and invalidates all of them together', () => {
    const [hot, key] = [new RecordCache(10_000, 10), Uint8Array.of(1)]
    const names = ([undefined, 'signed', 'value'] as const).map((of) =>
      toCacheKey('net', { key, of }),
    )
    expect(new Set([...names, toCacheKey('other', { key })]).size).toBe(4)

    for (const name of names) {
      hot.set(name, record(10, 100), 0)
    }

    hot.forget('net', key)
    expect(names.filter((name) => hot.get(name, 1) !== undefined)).toEqual([])
  })

  it('does not store a record that is larger than the whole cache', () => {
    const hot = new RecordCache(500, 10)
    hot.set('a', record(1_000, 100), 0)
    expect(hot.get('a', 1)).toBeUndefined()
  })
})
