// Compares the token bucket with the textbook model, in which a token count refills at a fixed rate
// up to the burst size.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { FULL_BUCKET, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'
import { cases } from '../../support/cases.ts'

const rates: fc.Arbitrary<Rate> = fc.record({
  perSecond: fc.integer({ min: 1, max: 1_000 }),
  burst: fc.integer({ min: 1, max: 2_000 }),
})
const steps = fc.array(
  fc.record({ afterMs: fc.nat(5_000), cost: fc.integer({ min: 1, max: 300 }) }),
  {
    maxLength: 60,
  },
)

describe('the token bucket', () => {
  it('grants exactly the same requests as the textbook model', async () => {
    await fc.assert(
      fc.property(rates, steps, (rate, taken) => {
        let nowMs = 1_000
        let paidUntilMs = FULL_BUCKET
        let level = rate.burst

        for (const { afterMs, cost } of taken) {
          nowMs += afterMs
          level = Math.min(rate.burst, level + (afterMs / 1_000) * rate.perSecond)

          // A cost above the burst size is granted only if the bucket is full, and it makes the
          // token count negative.
          const enough = level >= Math.min(cost, rate.burst) - 1e-6
          const result = take(paidUntilMs, rate, cost, nowMs)
          expect(result.ok, `${level} of ${rate.burst} for ${cost}`).toBe(enough)

          if (!result.ok) {
            continue
          }

          paidUntilMs = result.paidUntilMs
          level -= cost
        }
      }),
      { numRuns: cases(1_000) },
    )
  })

  it('reports the retry time to the millisecond', async () => {
    await fc.assert(
      fc.property(rates, steps, (rate, taken) => {
        let nowMs = 1_000
        let paidUntilMs = FULL_BUCKET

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
      { numRuns: cases(1_000) },
    )
  })

  it('grants a request that costs more than the burst size if the bucket is full, and then goes into debt', () => {
    const rate = { perSecond: 100, burst: 200 }
    const first = take(FULL_BUCKET, rate, 500, 10_000)
    expect(first).toEqual({ ok: true, paidUntilMs: 15_000 })
    expect(take(15_000, rate, 1, 10_000)).toEqual({ ok: false, retryAfterMs: 3_010 })
  })

  it('refuses a request that costs more than the burst size until the bucket has refilled completely', () => {
    const rate = { perSecond: 100, burst: 200 }
    expect(take(15_000, rate, 500, 10_000)).toEqual({ ok: false, retryAfterMs: 5_000 })
    expect(take(15_000, rate, 500, 15_000).ok).toBe(true)
  })

  it('stays correct when the clock is set back', () => {
    const rate = { perSecond: 100, burst: 200 }
    const first = take(FULL_BUCKET, rate, 200, 10_000)
    expect(first.ok && take(first.paidUntilMs, rate, 1, 9_000).ok).toBe(false)
  })
})
