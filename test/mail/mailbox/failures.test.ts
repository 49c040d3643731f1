// A mailbox whose store fails must not lose the envelopes that it has confirmed, and must recover
// afterwards.

import { describe, expect, it } from 'vitest'
import { FREE, HOUR_MS, idOf, NO_RATE_LIMITS, TestMailbox } from './mailbox.ts'

describe('mailbox with a failing store', () => {
  it('refuses new envelopes without changing anything, and accepts them once the store recovers', () => {
    const box = new TestMailbox()
    box.put(1)
    const before = box.machine.stats(box.nowMs)
    box.store.failing.add('insert')
    const outcomes = [box.put(1), box.put(2), box.put(3, { bytes: 3 }), box.put(2), box.put(4)]
    expect(outcomes.map((each) => (each.ok ? 'ok' : each.reason))).toEqual([
      'ok', // this envelope is already stored
      'internal',
      'malformed',
      'internal',
      'internal',
    ])

    expect(box.machine.stats(box.nowMs)).toEqual(before)
    expect(box.failures.length).toBe(3)
    box.store.failing.clear()
    expect([box.put(2), box.put(4)]).toMatchObject([
      { ok: true, known: false },
      { ok: true, known: false },
    ])
    box.owner()
    expect(box.numbers()).toEqual([1, 2, 4])
  })

  it('does not charge a refused envelope to the rate limit', () => {
    const once = { perSecond: 0.001, burst: 1 }
    const box = new TestMailbox({
      rates: { ...NO_RATE_LIMITS.rates, contact: { envelopes: once, bytes: FREE } },
    })
    box.store.failing.add('insert')
    expect(box.put(1)).toMatchObject({ reason: 'internal' })
    box.store.failing.clear()
    expect(box.put(1)).toMatchObject({ ok: true })
    expect(box.put(2)).toMatchObject({ reason: 'rate-limited' })
  })

  it('redelivers acknowledged envelopes that it could not delete', () => {
    const box = new TestMailbox()
    box.owner()

    for (const n of [1, 2]) {
      box.put(n)
    }

    expect(box.numbers()).toEqual([1, 2])
    box.store.failing.add('remove')
    box.ack(1)
    expect(box.taken).toBe(0)
    expect(box.has(idOf(1))).toBe(true)
    expect(box.numbers()).toEqual([]) // Redelivery is delayed, since the deletion would fail again.
    box.store.failing.clear()
    box.waits(5_000)
    expect(box.numbers()).toEqual([1, 2])
    box.ack(1, 2)
    expect(box.stored()).toEqual([])
    expect(box.machine.wakeAtMs).toBeUndefined()
  })

  it('hides expired envelopes, and deletes them once the store recovers', () => {
    const box = new TestMailbox()
    box.put(1, { ttlMs: HOUR_MS })
    box.store.failing.add('remove')
    box.waits(HOUR_MS + 20_000)
    expect(box.failures.length).toBeGreaterThan(1)
    expect(box.failures.length).toBeLessThan(6)
    expect(box.machine.stats(box.nowMs).envelopes).toBe(0)
    box.store.failing.clear()
    box.waits(5_000)
    expect(box.stored()).toEqual([])
    expect(box.machine.wakeAtMs).toBeUndefined()
  })

  it('pauses delivery, and later resumes at the same envelope', () => {
    const box = new TestMailbox()
    for (const n of [1, 2]) {
      box.put(n)
    }

    box.store.failing.add('envelope')
    box.owner()
    expect(box.numbers()).toEqual([])
    expect(() => box.machine.page(undefined, 1, box.nowMs)).toThrow('envelope')
    box.store.failing.clear()
    box.put(3)
    expect(box.numbers()).toEqual([])
    box.waits(5_000)
    expect(box.numbers()).toEqual([1, 2, 3])
  })

  it('skips an envelope that the store has lost, and lets the sender store it again', () => {
    const box = new TestMailbox()
    for (const n of [1, 2, 3]) {
      box.put(n)
    }

    box.store.lose(idOf(1))
    box.store.lose(idOf(2))
    expect(box.machine.page(undefined, 1, box.nowMs)?.envelopes.map(({ id }) => id[3])).toEqual([3])
    box.store.lose(idOf(3))
    box.owner()
    expect(box.numbers()).toEqual([])
    expect(box.failures.length).toBe(3)
    expect(box.put(3)).toMatchObject({ ok: true, known: false })
    expect(box.numbers()).toEqual([3])
  })
})
