// Tests a mailbox's storage quota and rate limits. When one sender floods the mailbox, other
// senders still get through and stored envelopes are not evicted.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { MAILBOX_SHARES, Usage } from '../../../protocol/mail/mailbox/put-limits.ts'
import type { StoreOutcome } from '../../../protocol/mail/mailbox/types.ts'
import {
  DAY_MS,
  DEFAULT_MAILBOX_CONFIG,
  FREE,
  KIB,
  NO_RATE_LIMITS,
  type PutFields,
  TestMailbox,
} from './mailbox.ts'

const reasonOf = (outcome: StoreOutcome) => (outcome.ok ? 'ok' : outcome.reason)

/** Sends envelopes until one is refused. Returns how many were stored. */
function flood(box: TestMailbox, from: number, fields: PutFields): { kept: number; why: string } {
  for (let kept = 0; kept < 20_000; kept++) {
    const outcome = box.put(from + kept, fields)
    if (!outcome.ok) {
      return { kept, why: outcome.reason }
    }
  }

  throw new Error('the flood was never refused')
}

describe('mailbox quota', () => {
  it.each([
    ['critical', 1_000],
    ['high', 900],
    ['normal', 750],
    ['low', 500],
  ] as const)('lets %s envelopes fill %i of 1,000 slots', (priority, most) => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 1_000 })
    expect(flood(box, 1, { priority })).toEqual({ kept: most, why: 'over-quota' })
    const moreUrgent = PRIORITIES[PRIORITIES.indexOf(priority) - 1]
    if (moreUrgent !== undefined) {
      expect(box.put(5_000, { priority: moreUrgent })).toMatchObject({ ok: true })
    }
  })

  it('limits the bytes of each priority to the same shares as its envelopes', () => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, bytesMax: 4 * 1_024 * KIB })
    const large = { bytes: 256 * KIB } as const
    expect(flood(box, 1, { ...large, priority: 'low' })).toEqual({ kept: 8, why: 'over-quota' })
    expect(flood(box, 100, { ...large, priority: 'normal' })).toEqual({
      kept: 4,
      why: 'over-quota',
    })
    expect(flood(box, 200, { bytes: 64 * KIB, priority: 'high' }).kept).toBe(9) // 0.6 MiB
    expect(flood(box, 300, { ...large, priority: 'critical' }).kept).toBe(1)
  })

  it('is ten thousand envelopes or 64 MiB by default', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    expect(flood(box, 1, { priority: 'critical' }).kept).toBe(10_000)
    const wide = new TestMailbox(NO_RATE_LIMITS)
    expect(flood(wide, 1, { priority: 'critical', bytes: 64 * KIB }).kept).toBe(1_024)
  })

  it('limits unknown senders to a quarter of the space at any priority, and still accepts mail from contacts', () => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 1_000 })
    expect(flood(box, 1, { priority: 'critical', sender: 'stranger' })).toEqual({
      kept: 250,
      why: 'over-quota',
    })
    expect(flood(box, 5_000, { priority: 'normal' }).kept).toBe(500)
    expect(flood(box, 6_000, { priority: 'high' }).kept).toBe(150)
    expect(flood(box, 7_000, { priority: 'critical' }).kept).toBe(100)
    expect(box.machine.stats(box.nowMs).envelopes).toBe(1_000)
  })

  it('returns a retry delay when full, evicts nothing, and accepts envelopes again after acknowledgements', () => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 10 })
    for (let n = 1; n <= 10; n++) {
      box.put(n, { priority: 'critical' })
    }

    const refusal = box.put(11, { priority: 'critical' })
    expect(refusal).toMatchObject({ ok: false, reason: 'over-quota' })
    expect(!refusal.ok && refusal.retryAfterMs).toBeGreaterThan(0)
    expect(box.stored().length).toBe(10)
    expect(box.put(3, { priority: 'critical' })).toMatchObject({ ok: true, known: true })
    box.ack(1, 2)
    expect(box.put(11, { priority: 'critical' })).toMatchObject({ ok: true })
  })

  it('does not count urgent envelopes against the share of lower priorities while there is room', () => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 10 })
    for (let n = 1; n <= 6; n++) {
      box.put(n, { priority: 'critical' })
    }

    expect(flood(box, 10, { priority: 'low' })).toEqual({ kept: 4, why: 'over-quota' })
  })

  it('is never exceeded, either in total or for any priority, whatever the order of puts', async () => {
    const stored = fc.record({
      priority: fc.constantFrom(...PRIORITIES),
      sender: fc.constantFrom('contact', 'stranger'),
      bytes: fc.constantFrom(4, 16, 64, 256),
    })

    const config = { ...DEFAULT_MAILBOX_CONFIG, envelopesMax: 20, bytesMax: 1_600 }
    await fc.assert(
      fc.property(fc.array(stored, { maxLength: 80, size: 'max' }), (envelopes) => {
        const usage = new Usage()
        const kept: typeof envelopes = []
        for (const each of envelopes) {
          if (!usage.hasRoomFor(each, config)) {
            continue
          }

          usage.add(each)
          kept.push(each)
        }

        const sum = (of: typeof kept, what: 'envelopes' | 'bytes') =>
          of.reduce((sum, { bytes }) => sum + (what === 'bytes' ? bytes : 1), 0)

        for (const [at, priority] of PRIORITIES.entries()) {
          const isBelow = ({ sender, priority }: (typeof kept)[number]) =>
            sender === 'stranger' || PRIORITIES.indexOf(priority) >= at
          const below = kept.filter(isBelow)
          expect(sum(below, 'envelopes')).toBeLessThanOrEqual(20 * MAILBOX_SHARES[priority])
          expect(sum(below, 'bytes')).toBeLessThanOrEqual(1_600 * MAILBOX_SHARES[priority])
        }

        const strangers = kept.filter(({ sender }) => sender === 'stranger')
        expect(strangers.length).toBeLessThanOrEqual(5)
        expect(sum(strangers, 'bytes')).toBeLessThanOrEqual(400)
      }),
    )
  })
})

describe('mailbox rate limit', () => {
  it('allows unknown senders 50 envelopes at once and then one per second, without affecting contacts', () => {
    const box = new TestMailbox()
    expect(flood(box, 1, { sender: 'stranger' })).toEqual({ kept: 50, why: 'rate-limited' })
    expect(box.put(1_000)).toMatchObject({ ok: true })
    const refusal = box.put(60, { sender: 'stranger' })
    expect(refusal).toEqual({ ok: false, reason: 'rate-limited', retryAfterMs: 1_000 })
    box.nowMs += 999
    expect(reasonOf(box.put(60, { sender: 'stranger' }))).toBe('rate-limited')
    box.nowMs += 1
    expect(reasonOf(box.put(60, { sender: 'stranger' }))).toBe('ok')
  })

  it('also limits bytes per second, and returns a retry delay', () => {
    const { rates } = DEFAULT_MAILBOX_CONFIG
    const box = new TestMailbox()
    const large = { sender: 'stranger', bytes: 256 * KIB } as const
    expect(flood(box, 1, large)).toEqual({ kept: 8, why: 'rate-limited' })
    const refusal = box.put(9, large)
    const waitMs = ((256 * KIB) / rates.stranger.bytes.perSecond) * 1_000
    expect(refusal).toEqual({ ok: false, reason: 'rate-limited', retryAfterMs: waitMs })
    expect(reasonOf(box.put(10, { sender: 'stranger' }))).toBe('rate-limited')
    box.nowMs += waitMs
    expect(reasonOf(box.put(9, large))).toBe('ok')
  })

  it('does not count refused or repeated envelopes', () => {
    const two = { perSecond: 0.001, burst: 2 }
    const box = new TestMailbox({
      envelopesMax: 4,
      rates: { ...NO_RATE_LIMITS.rates, contact: { envelopes: two, bytes: FREE } },
    })

    for (let n = 0; n < 5; n++) {
      expect(reasonOf(box.put(1, { priority: 'low' }))).toBe('ok')
      expect(reasonOf(box.put(9, { bytes: 1 }))).toBe('malformed')
      expect(reasonOf(box.put(9, { sender: 'stranger', bytes: 3 }))).toBe('malformed')
    }

    expect(reasonOf(box.put(2, { priority: 'low' }))).toBe('ok')
    expect(reasonOf(box.put(3, { priority: 'low' }))).toBe('over-quota')
    expect(reasonOf(box.put(3))).toBe('rate-limited')
    expect(reasonOf(box.put(1))).toBe('ok')
  })

  it('stops a contact that floods the mailbox', () => {
    const small = new TestMailbox({ envelopesMax: 100_000 })
    expect(flood(small, 1, {})).toEqual({ kept: 1_000, why: 'rate-limited' })
    const large = new TestMailbox({ bytesMax: 2 ** 30 })
    expect(flood(large, 1, { bytes: 256 * KIB })).toEqual({ kept: 64, why: 'rate-limited' })
  })
})

describe('a mailbox with an attacker among its unknown senders', () => {
  const first = { sender: 'stranger', bytes: 16 * KIB, ttlMs: 30 * DAY_MS } as const

  it('leaves room for ten new senders when large envelopes arrive from many IP addresses, and expires those first', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    for (let n = 100; n < 164; n++) {
      box.put(n, { ...first, source: n, bytes: 256 * KIB })
    }

    for (let n = 1; n <= 10; n++) {
      expect(reasonOf(box.put(n, { ...first, source: n }))).toBe('ok')
    }

    box.put(11, { ...first, sender: 'contact', bytes: 256 * KIB })
    box.waits(8 * DAY_MS)
    expect(box.stored()).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11])
    expect(flood(box, 200, { ...first, source: 100, bytes: 256 * KIB }).kept).toBe(16)
  })

  it('still accepts ten new senders after a flood from one IP address has been rate-limited', () => {
    const box = new TestMailbox()
    expect(flood(box, 100, { ...first, source: 100 }).why).toBe('rate-limited')

    for (let n = 1; n <= 10; n++) {
      expect(reasonOf(box.put(n, { ...first, source: n }))).toBe('ok')
    }
  })
})

describe('a mailbox with an attacker among its logged-in users', () => {
  it.each([4, 256])('has room at every priority after floods of %i KiB at all of them', (size) => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 1_000, bytesMax: 8_192 * KIB })
    for (const [at, priority] of PRIORITIES.toReversed().entries()) {
      flood(box, 1_000 * (at + 1), { source: 1, priority, bytes: size * KIB })
    }

    for (const [at, priority] of PRIORITIES.entries()) {
      expect(reasonOf(box.put(at, { source: 2, priority, bytes: 256 * KIB }))).toBe('ok')
    }
  })

  it('gives each further attacker half of what is left', () => {
    const box = new TestMailbox({ ...NO_RATE_LIMITS, envelopesMax: 128 })
    const kept = [1, 2, 3, 4].map((source) => flood(box, 100 * source, { source }).kept)
    expect(kept).toEqual([48, 24, 12, 6])
  })

  it('has a separate rate limit for each user', () => {
    const box = new TestMailbox()
    for (const source of [1, 2]) {
      expect(flood(box, 2_000 * source, { source })).toEqual({ kept: 1_000, why: 'rate-limited' })
    }
  })
})
