// A mailbox whose store fails. Earlier answers stay true, and the mailbox continues.

import { describe, expect, it } from 'vitest'
import { Box, FREE, HOUR_MS, idOf, putOf, UNPACED } from './mailbox.ts'

describe('mailbox with a failing store', () => {
  it('failing store: new envelopes are refused, nothing changes, and they are accepted later', () => {
    const box = new Box()
    box.put(1)
    const before = box.machine.stats(box.nowMs)
    box.store.failing.add('insert')
    const outcomes = box.puts([putOf(1), putOf(2), putOf(3, { bytes: 3 }), putOf(2), putOf(4)])
    expect(outcomes.map((each) => (each.ok ? 'ok' : each.reason))).toEqual([
      'ok', // it is stored already
      'internal',
      'malformed',
      'internal',
      'internal',
    ])
    expect(box.machine.stats(box.nowMs)).toEqual(before)
    expect(box.failures.length).toBe(1)
    box.store.failing.clear()
    expect(box.puts([putOf(2), putOf(4)])).toMatchObject([
      { ok: true, known: false },
      { ok: true, known: false },
    ])
    box.owner()
    expect(box.numbers()).toEqual([1, 2, 4])
  })

  it('failing store: a refused envelope does not count for the rate limit', () => {
    const once = { perSecond: 0.001, burst: 1 }
    const box = new Box({ rates: { ...UNPACED.rates, contact: { envelopes: once, bytes: FREE } } })
    box.store.failing.add('insert')
    expect(box.put(1)).toMatchObject({ reason: 'internal' })
    box.store.failing.clear()
    expect(box.put(1)).toMatchObject({ ok: true })
    expect(box.put(2)).toMatchObject({ reason: 'rate-limited' })
  })

  it('failing store: acknowledged envelopes stay, and are sent again', () => {
    const box = new Box()
    box.owner()
    for (const n of [1, 2]) box.put(n)
    expect(box.numbers()).toEqual([1, 2])
    box.store.failing.add('remove')
    box.ack(1)
    expect(box.taken).toBe(0)
    expect(box.machine.has(idOf(1), box.nowMs)).toBe(true)
    expect(box.numbers()).toEqual([]) // not at once, since it would fail again
    box.store.failing.clear()
    box.waits(5_000)
    expect(box.numbers()).toEqual([1, 2])
    box.ack(1, 2)
    expect(box.stored()).toEqual([])
    expect(box.machine.wakeAtMs).toBeUndefined()
  })

  it('failing store: expired envelopes are hidden, and deleted as soon as the store works', () => {
    const box = new Box()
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

  it('failing store: pushing stops, and continues later at the same envelope', () => {
    const box = new Box()
    for (const n of [1, 2]) box.put(n)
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

  it('store that lost an envelope: the others are still sent, and the lost one can be stored again', () => {
    const box = new Box()
    for (const n of [1, 2, 3]) box.put(n)
    box.store.lose(idOf(1))
    box.store.lose(idOf(2))
    expect(box.machine.page(undefined, 1, box.nowMs)?.envelopes.map(({ id }) => id[3])).toEqual([3])
    box.store.lose(idOf(3))
    box.owner()
    expect(box.numbers()).toEqual([])
    expect(box.failures.length).toBe(1)
    expect(box.put(3)).toMatchObject({ ok: true, known: false })
    expect(box.numbers()).toEqual([3])
  })
})
