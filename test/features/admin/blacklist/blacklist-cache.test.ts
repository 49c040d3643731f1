// Tests how long a cached blacklist is trusted, when it is fetched again, and what happens while it
// cannot be fetched.

import { describe, expect, it } from 'vitest'
import { BucketTable } from '../../../../protocol/core/edge/rate-limit/bucket-table.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import {
  BlacklistCache,
  banRetryAfterMs,
  COPIES_MAX,
} from '../../../../protocol/features/admin/blacklist/blacklist-cache.ts'
import {
  FETCH_PAUSE_MS,
  SHORT_COPY_AGE_MS,
} from '../../../../protocol/features/admin/blacklist/limits.ts'

const mallory = new Uint8Array(32).fill(1)
const alice = new Uint8Array(32).fill(2)
const NOW = 1_000_000

describe('a cached list', () => {
  const list = { version: 'a', peers: [{ id: peerIdText(mallory), untilMs: NOW + 60_000 }] }

  it('needs a fetch when it is missing or stale, except during the pause after a failed fetch', () => {
    const copy = new BlacklistCache().getOrCreate('n')
    expect(copy.needsFetch(SHORT_COPY_AGE_MS, NOW)).toBe(true)
    copy.pauseFetches(NOW - FETCH_PAUSE_MS)
    expect([NOW - 1, NOW].map((atMs) => copy.needsFetch(SHORT_COPY_AGE_MS, atMs))).toEqual([
      false,
      true,
    ])
    copy.update(list, NOW)
    expect(
      [-1, 0].map((ms) => copy.needsFetch(SHORT_COPY_AGE_MS, NOW + SHORT_COPY_AGE_MS + ms)),
    ).toEqual([false, true])
  })

  it('keeps its bans when a fetch finds no change, and expires a ban on time without another fetch', () => {
    const copy = new BlacklistCache().getOrCreate('n')
    copy.update(list, NOW)
    copy.update(undefined, NOW + 1)
    expect(copy.findBan(alice, NOW)).toBeUndefined()
    expect([59_999, 60_000].map((ms) => copy.findBan(mallory, NOW + ms))).toEqual([
      list.peers[0],
      undefined,
    ])
  })

  it('is evicted when the cache holds too many lists', () => {
    const cache = new BlacklistCache()
    cache.getOrCreate('first').update(list, NOW)

    for (let n = 1; n < COPIES_MAX; n++) {
      cache.getOrCreate(`${n}`)
    }

    expect(cache.getOrCreate('first').version).toBe('a')
    cache.getOrCreate('one more')
    expect(cache.getOrCreate('first').version).toBeUndefined()
  })

  it('banRetryAfterMs() converts the end of a ban into a delay that fits the 32-bit field of a refusal', () => {
    expect([banRetryAfterMs(null, 5), banRetryAfterMs(9.5, 5), banRetryAfterMs(4, 5)]).toEqual([
      0, 5, 1,
    ])
    expect(banRetryAfterMs(1e15, 5)).toBe(2 ** 32 - 1)
  })
})

describe('a table of rate limit buckets', () => {
  const rate = { perSecond: 10, burst: 20 }

  it('allows a burst and then a steady rate, separately for each name', () => {
    const buckets = new BucketTable(10)
    for (let n = 0; n < 20; n++) {
      expect(buckets.take('a', rate, NOW).ok).toBe(true)
    }

    expect(buckets.take('a', rate, NOW)).toEqual({ ok: false, retryAfterMs: 100 })
    expect([buckets.waitMs('a', rate, NOW), buckets.waitMs('b', rate, NOW)]).toEqual([100, 0])
    expect(buckets.take('b', rate, NOW).ok).toBe(true)
    expect(buckets.take('a', rate, NOW + 100).ok).toBe(true)
  })

  it('reserves part of the burst for urgent requests', () => {
    const buckets = new BucketTable(10)
    let low = 0

    while (buckets.take('a', rate, NOW, { share: 0.5 }).ok) {
      low++
    }

    expect(low).toBe(10)
    let critical = 0

    while (buckets.take('a', rate, NOW, { share: 1 }).ok) {
      critical++
    }

    expect(critical).toBe(10)
  })

  it('evicts the least recently used bucket', () => {
    const buckets = new BucketTable(2)
    for (const name of ['a', 'b', 'a', 'c']) {
      buckets.take(name, rate, NOW)
    }

    const isUsed = (name: string) => buckets.waitMs(name, { ...rate, burst: 1 }, NOW) > 0
    expect(['a', 'b', 'c'].map(isUsed)).toEqual([true, false, true])
  })

  it('evicts unused buckets first, and never holds more than the maximum number of buckets', () => {
    const buckets = new BucketTable(3)
    for (let n = 0; n < 100; n++) {
      buckets.take(`${n}`, rate, NOW + n)
    }

    expect(buckets.size).toBeLessThanOrEqual(3)
    const kept = new BucketTable(2)

    for (let n = 0; n < 20; n++) {
      kept.take('flooder', rate, NOW)
    }

    kept.take('a', rate, NOW)
    kept.take('b', rate, NOW + 200)
    expect(kept.take('flooder', rate, NOW + 200)).toMatchObject({ ok: true })
    expect(kept.waitMs('flooder', { perSecond: 10, burst: 1 }, NOW + 200)).toBeGreaterThan(1_000)
  })
})
