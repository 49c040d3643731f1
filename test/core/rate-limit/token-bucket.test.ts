// The token bucket, compared with its textbook model: a level that refills up to the burst.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { FULL, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'

const rates: fc.Arbitrary<Rate> = fc.record({
  perSecond: fc.integer({ min: 1, max: 1_000 }),
  burst: fc.integer({ min: 1, max: 2_000 }),
})
const steps = fc.array(fc.record({ afterMs: fc.nat(5_000), cost: fc.integer({ min: 1, max: 300 }) }), {
  maxLength: 60,
})

describe('token bucket', () => {
  it('token bucket: grants exactly as much as a level that refills', () => {
    fc.assert(
      fc.property(rates, steps, (rate, taken) => {
        let nowMs = 1_000
        let paidUntilMs = FULL
        let level = rate.burst
        for (const { afterMs, cost } of taken) {
          nowMs += afterMs
          level = Math.min(rate.burst, level + (afterMs / 1_000) * rate.perSecond)
          // A cost above the burst needs a full bucket, and leaves it in debt.
          const enough = level >= Math.min(cost, rate.burst) - 1e-6
          const result = take(paidUntilMs, rate, cost, nowMs)
          expect(result.ok, `${level} of ${rate.burst} for ${cost}`).toBe(enough)
          if (!result.ok) continue
          paidUntilMs = result.paidUntilMs
          level -= cost
        }
      }),
      { numRuns: 1_000 },
    )
  })

  it('token bucket: gives the retry time to the millisecond', () => {
    fc.assert(
      fc.property(rates, steps, (rate, taken) => {
        let nowMs = 1_000
        let paidUntilMs = FULL
        for (const { afterMs, cost } of taken) {
          nowMs += afterMs
          const result = take(paidUntilMs, rate, cost, nowMs)
          if (result.ok) {
            paidUntilMs = result.paidUntilMs
            continue
          }
          const { retryAfterMs } = result
          expect(Number.isInteger(retryAfterMs) && retryAfterMs > 0).toBe(true)
          expect(take(paidUntilMs, rate, cost, nowMs + retryAfterMs).ok).toBe(true)
          expect(take(paidUntilMs, rate, cost, nowMs + retryAfterMs - 1.01).ok).toBe(false)
        }
      }),
      { numRuns: 1_000 },
    )
  })

  it('token bucket: grants a cost above its burst from a full bucket, and is then in debt', () => {
    const rate = { perSecond: 100, burst: 200 }
    const first = take(FULL, rate, 500, 10_000)
    expect(first).toEqual({ ok: true, paidUntilMs: 15_000 })
    expect(take(15_000, rate, 1, 10_000)).toEqual({ ok: false, retryAfterMs: 3_010 })
  })

  it('token bucket: a cost above its burst can be retried when the bucket is full', () => {
    const rate = { perSecond: 100, burst: 200 }
    expect(take(15_000, rate, 500, 10_000)).toEqual({ ok: false, retryAfterMs: 5_000 })
    expect(take(15_000, rate, 500, 15_000).ok).toBe(true)
  })

  it('token bucket: stays correct when the clock goes back', () => {
    const rate = { perSecond: 100, burst: 200 }
    const first = take(FULL, rate, 200, 10_000)
    expect(first.ok && take(first.paidUntilMs, rate, 1, 9_000).ok).toBe(false)
  })
})
