// Tests the basic rules of a mailbox: what it stores, what it pushes to the owner, and what it
// deletes.

import { describe, expect, it } from 'vitest'
import { MAIL_ENVELOPE_SIZES } from '../../../protocol/mail/limits.ts'
import { MAILBOX_DELETED_IDS_MAX, MailboxMachine } from '../../../protocol/mail/mailbox/machine.ts'
import {
  DAY_MS,
  DEFAULT_MAILBOX_CONFIG,
  HOUR_MS,
  idOf,
  KIB,
  NO_RATE_LIMITS,
  putOf,
  START_MS,
  TestMailbox,
} from './mailbox.ts'
import { MemoryEnvelopeStore } from './memory-store.ts'

describe('a mailbox that stores envelopes', () => {
  it('confirms a put once the envelope is stored', () => {
    const box = new TestMailbox()
    const outcome = box.put(1)
    expect(outcome).toMatchObject({ ok: true, known: false })
    expect(box.stored()).toEqual([1])
    expect(box.has(idOf(1))).toBe(true)
  })

  it('does not touch the store for a refused put', () => {
    const box = new TestMailbox()
    box.put(1, { bytes: 5 })
    expect(box.store.calls.insert).toBe(0)
  })

  it('stores a repeated envelope once, and returns the original expiry time', () => {
    const box = new TestMailbox()
    const first = box.put(1, { ttlMs: HOUR_MS })
    box.nowMs += 5_000
    expect(box.put(1, { ttlMs: 2 * HOUR_MS })).toEqual({ ...first, known: true })
    const [a, b] = [box.put(2), box.put(2)]
    expect([a, b]).toMatchObject([
      { ok: true, known: false },
      { ok: true, known: true },
    ])
    expect(box.stored()).toEqual([1, 2])
  })

  it('recognizes an envelope that was acknowledged or has expired', () => {
    const box = new TestMailbox()
    const ended = box.put(1, { ttlMs: HOUR_MS })
    const taken = box.put(2)
    box.ack(2)
    box.nowMs += HOUR_MS
    expect(box.put(1)).toEqual({ ...ended, known: true }) // before the alarm
    box.waits(0)
    expect(box.stored()).toEqual([])
    expect(box.put(1)).toEqual({ ...ended, known: true }) // after the alarm
    expect(box.put(2)).toEqual({ ...taken, known: true })
    expect(box.stored()).toEqual([])
  })

  it('remembers a limited number of deleted ids, and treats an envelope as new once its id is forgotten', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    const count = MAILBOX_DELETED_IDS_MAX + 1
    for (let n = 1; n <= count; n++) {
      box.put(n)
      box.ack(n)
    }

    expect(box.put(1)).toMatchObject({ ok: true, known: false })
    expect(box.put(count)).toMatchObject({ ok: true, known: true })
  })

  it.each([0, 1, 4 * KIB - 1, 4 * KIB + 1, 100 * KIB, 256 * KIB - 1])(
    'refuses an envelope of %i bytes as malformed',
    (bytes) => {
      expect(new TestMailbox().put(1, { bytes })).toEqual({
        ok: false,
        reason: 'malformed',
        retryAfterMs: 0,
      })
    },
  )

  it('refuses an envelope above the maximum size, and stores one of each size class', () => {
    const box = new TestMailbox()
    expect(box.put(1, { bytes: 256 * KIB + 1 })).toMatchObject({ reason: 'too-large' })

    for (const [at, bytes] of MAIL_ENVELOPE_SIZES.entries()) {
      expect(box.put(2 + at, { bytes })).toMatchObject({ ok: true })
    }
  })

  it.each([0, 15, 17, 200_000])('refuses an id of %i bytes as malformed', (length) => {
    const box = new TestMailbox()
    const put = { ...putOf(1), id: new Uint8Array(length) }
    expect(box.submit(put)).toMatchObject({ ok: false, reason: 'malformed' })
    box.dispatch({ kind: 'ack', ids: [put.id] })
    expect(box.has(put.id)).toBe(false)
  })

  it("copies the id instead of holding on to the request's buffer", () => {
    const box = new TestMailbox()
    const message = new Uint8Array(4 * KIB + 16)
    box.submit({ ...putOf(1), id: message.subarray(0, 16), envelope: message.subarray(16) })
    message.fill(7)
    expect(box.machine.page(undefined, 1, box.nowMs)?.envelopes[0]?.id).toEqual(new Uint8Array(16))
    expect(box.has(new Uint8Array(16))).toBe(true)
  })
})

describe('a mailbox with expiring envelopes', () => {
  const DAYS_30 = 30 * DAY_MS
  it.each([
    ['nothing', 0, START_MS + 60_000],
    ['less than a minute', 59_999, START_MS + 60_000],
    ['not even a time', -5, START_MS + 60_000],
    ['an hour', HOUR_MS, START_MS + HOUR_MS],
    ['a little less than a day', DAY_MS - 1, START_MS + DAY_MS - 1],
    ['a day', DAY_MS, START_MS - 60_000 + DAY_MS + HOUR_MS],
    ['30 days', DAYS_30, START_MS - 60_000 + DAYS_30 + HOUR_MS],
    ['more than that', 2 ** 32 * 1_000, START_MS - 60_000 + DAYS_30 + HOUR_MS],
  ])('clamps and rounds a TTL of %s', (_, ttlMs, expiresAtMs) => {
    expect(new TestMailbox().put(1, { ttlMs })).toEqual({ ok: true, known: false, expiresAtMs })
  })

  it('deletes an envelope with a seven-day TTL at the next full hour after it expires', () => {
    const box = new TestMailbox()
    box.put(1, { ttlMs: 7 * DAY_MS })
    box.put(2, { ttlMs: 7 * DAY_MS, sender: 'stranger', bytes: 64 * KIB })
    const endMs = START_MS - 60_000 + 7 * DAY_MS + HOUR_MS
    expect(box.machine.wakeAtMs).toBe(endMs)
    box.waits(endMs - START_MS - 1)
    expect(box.stored()).toEqual([1, 2])
    expect(box.machine.page(undefined, 10, box.nowMs)?.envelopes.length).toBe(2)
    const removals = box.store.calls.remove
    box.waits(1)
    expect(box.stored()).toEqual([])
    expect(box.store.calls.remove).toBe(removals + 1)
    expect(box.machine.wakeAtMs).toBeUndefined()
    expect(box.machine.stats(box.nowMs)).toMatchObject({ envelopes: 0, bytes: 0 })
  })

  it('does not push, return or count an expired envelope, even if the alarm is late', () => {
    const box = new TestMailbox({ envelopesMax: 4 })
    for (const n of [1, 2]) {
      box.put(n, { ttlMs: HOUR_MS, priority: 'low' })
    }

    box.put(3, { priority: 'low', ttlMs: HOUR_MS + 1 })
    expect(box.put(4, { priority: 'low' })).toMatchObject({ reason: 'over-quota' })
    box.nowMs += HOUR_MS
    expect(box.has(idOf(1))).toBe(false)
    expect(box.machine.stats(box.nowMs)).toMatchObject({ envelopes: 0, bytes: 0 })
    expect(box.machine.page(undefined, 10, box.nowMs)).toMatchObject({ envelopes: [], more: false })
    expect(box.put(4, { priority: 'low' })).toMatchObject({ ok: true })
    box.owner()
    expect(box.numbers()).toEqual([4])
    expect(box.stored()).toEqual([1, 2, 4])
    expect(box.machine.wakeAtMs).toBeLessThanOrEqual(box.nowMs)
    box.waits(0)
    expect(box.stored()).toEqual([4])
  })

  it('sets the alarm for the earliest expiry after a restart', () => {
    const box = new TestMailbox()
    box.put(1, { ttlMs: HOUR_MS })
    box.put(2, { ttlMs: 2 * HOUR_MS })
    box.restart()
    expect(box.machine.wakeAtMs).toBe(START_MS + HOUR_MS)
    box.waits(HOUR_MS)
    expect(box.stored()).toEqual([2])
    box.ack(2)
    expect(box.machine.wakeAtMs).toBeUndefined()
  })

  it('frees space in the receive window when an envelope expires', () => {
    const box = new TestMailbox()
    box.owner({ envelopes: 1, bytes: 1 })
    box.put(1, { ttlMs: HOUR_MS })
    box.put(2)
    expect(box.numbers()).toEqual([1])
    box.waits(HOUR_MS)
    expect(box.numbers()).toEqual([2])
  })
})

describe('a mailbox that is read in pages', () => {
  it('ends a page at the limit, and returns a cursor for the next page', () => {
    const box = new TestMailbox()
    for (const n of [1, 2, 3, 4, 5]) {
      box.put(n)
    }

    const pages: unknown[] = []
    let cursor: Uint8Array | undefined

    for (let more = true; more;) {
      const page = box.machine.page(cursor, 2, box.nowMs)
      if (page === undefined) {
        throw new Error('the mailbox rejected its own cursor')
      }

      pages.push(page.envelopes.map(({ id }) => id[3]))
      ;({ cursor, more } = page)
    }

    expect(pages).toEqual([[1, 2], [3, 4], [5]])
    expect(box.stored()).toEqual([1, 2, 3, 4, 5])
    box.put(6)
    expect(box.machine.page(cursor, 2, box.nowMs)?.envelopes.map(({ id }) => id[3])).toEqual([6])
  })

  it('limits a page to one mebibyte', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    for (const n of [1, 2, 3, 4, 5]) {
      box.put(n, { bytes: 256 * KIB })
    }

    expect(box.machine.page(undefined, 10, box.nowMs)).toMatchObject({ more: true })
    expect(box.machine.page(undefined, 10, box.nowMs)?.envelopes.length).toBe(4)
  })

  it('clamps the requested page size to between 1 and 100', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    for (let n = 1; n <= 120; n++) {
      box.put(n)
    }

    const lengths = [-1, 0, 1.5, 1e9].map((limit) => box.machine.page(undefined, limit, box.nowMs))
    expect(lengths.map((page) => page?.envelopes.length)).toEqual([1, 1, 1, 100])
  })

  it('rejects a malformed cursor', () => {
    const box = new TestMailbox()
    for (const length of [0, 1, 33, 35]) {
      expect(box.machine.page(new Uint8Array(length), 1, 0)).toBeUndefined()
    }

    expect(box.machine.page(new Uint8Array(34).fill(9), 1, 0)).toBeUndefined()
    expect(box.machine.page(new Uint8Array(34), 1, 0)).toMatchObject({ envelopes: [], more: false })
  })
})

it('MailboxMachine requires its incarnation number to be an integer below 2^48', () => {
  for (const incarnation of [-1, 0.5, 2 ** 48, Number.NaN]) {
    expect(
      () => new MailboxMachine(new MemoryEnvelopeStore(), DEFAULT_MAILBOX_CONFIG, incarnation),
    ).toThrow(RangeError)
  }
})
