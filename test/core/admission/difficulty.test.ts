// Tests that the proof-of-work difficulty rises with the load, and that the replay cache remembers
// which challenges have been used.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { CHALLENGE_LIFETIME_MS } from '../../../protocol/core/admission/limits.ts'
import {
  CHALLENGE_TRIES_MAX,
  ReplayCache,
  SPENT_REMEMBERED_MAX,
} from '../../../protocol/core/admission/pass-issuer.ts'
import { difficulty, PassLoad } from '../../../protocol/core/admission/proof-of-work.ts'

describe('the proof-of-work difficulty', () => {
  it.each([
    [0, 16],
    [64, 16],
    [65, 17],
    [128, 17],
    [129, 18],
    [1_024, 20],
    [4_096, 22],
    [1e9, 22],
  ])('at a load of %i passes per second is %i bits', (perSecond, bits) =>
    expect(difficulty(perSecond)).toBe(bits),
  )

  it('never falls as the load rises, and stays within its bounds', async () => {
    await fc.assert(
      fc.property(
        fc.double({ min: 0, noNaN: true }),
        fc.double({ min: 0, noNaN: true }),
        fc.integer({ min: 0, max: 22 }),
        (a, b, base) => {
          const [low, high] = [difficulty(Math.min(a, b), base), difficulty(Math.max(a, b), base)]
          return Number.isInteger(low) && base <= low && low <= high && high <= 22
        },
      ),
    )
  })
})

describe('the load estimate', () => {
  it('tracks the rate at which passes are issued, and decays when no more are issued', () => {
    const load = new PassLoad()
    for (let ms = 0; ms < 120_000; ms += 10) {
      load.recordPass(ms)
    }

    expect(load.perSecond(120_000)).toBeGreaterThan(95)
    expect(load.perSecond(120_000)).toBeLessThan(105)
    expect(load.perSecond(130_000)).toBeCloseTo(load.perSecond(120_000) / 2, 0)
    expect(load.perSecond(300_000)).toBeLessThan(0.01)
  })

  it('does not change when the clock is set back', () => {
    const load = new PassLoad()
    load.recordPass(50_000)
    load.recordPass(40_000)
    expect(load.perSecond(40_000)).toBe(load.perSecond(50_000))
  })
})

describe('the replay cache', () => {
  const challenge = (i: number) =>
    Uint8Array.from({ length: 32 }, (_, at) => (i >> (8 * (at & 3))) & 255)

  it('remembers a spent challenge until the challenge expires', () => {
    const spent = new ReplayCache()
    for (let i = 0; i < CHALLENGE_TRIES_MAX; i++) {
      expect(spent.isSpent(challenge(1))).toBe(false)
      expect(spent.recordUse(challenge(1), 1_000)).toBe(true)
    }

    expect(spent.recordUse(challenge(1), 1_000)).toBe(false)
    spent.recordUse(challenge(2), 1_000 + CHALLENGE_LIFETIME_MS)
    spent.recordUse(challenge(3), 1_001 + CHALLENGE_LIFETIME_MS)
    expect(spent.isSpent(challenge(1))).toBe(true)
    expect(spent.isSpent(challenge(2))).toBe(false)
  })

  it('evicts a challenge after twice the challenge lifetime, or when the cache is full', () => {
    const late = new ReplayCache()
    const full = new ReplayCache()

    for (let i = 0; i < CHALLENGE_TRIES_MAX; i++) {
      for (const spent of [late, full]) {
        spent.recordUse(challenge(1), 1)
      }
    }

    for (let turn = 1; turn <= 2; turn++) {
      late.recordUse(challenge(2), 2 + turn * (CHALLENGE_LIFETIME_MS + 1))
    }

    expect(late.isSpent(challenge(1))).toBe(false)

    for (let i = 2; i < 2 + 2 * SPENT_REMEMBERED_MAX; i++) {
      full.recordUse(challenge(i), 1)
    }

    expect(full.isSpent(challenge(1))).toBe(false)
  })
})
