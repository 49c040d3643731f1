// Tests when the circuit breaker opens, which calls it allows while it is open, and when it closes
// again. The tests control the clock.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  BREAKER,
  type BreakerCall,
  type BreakerVerdict,
  type CallOutcome,
  CircuitBreaker,
} from '../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import { cases } from '../../support/cases.ts'

/**
 * A realistic timestamp, which makes the tests hang if a breaker iterates over every time bucket
 * since 1970.
 */
const START = 1_700_000_000_000

function scene(callsMin?: number) {
  const breaker = new CircuitBreaker(callsMin)
  const scene = {
    breaker,
    nowMs: START,
    begins(): BreakerCall {
      const verdict = breaker.tryCall(scene.nowMs)
      if (!verdict.pass) {
        throw new Error('refused')
      }

      return verdict.call
    },
    calls(outcome: CallOutcome, times = 1, tookMs = 10): void {
      for (let i = 0; i < times; i++) {
        const call = scene.begins()
        scene.nowMs += tookMs
        breaker.record(call, outcome, scene.nowMs)
      }
    },
    /**
     * Records several concurrent calls that all end now, so that they all fall within the breaker's
     * sliding window.
     */
    ended(outcome: CallOutcome, times = 1, tookMs = 10): void {
      for (let i = 0; i < times; i++) {
        breaker.recordWithoutTry(scene.nowMs - tookMs, outcome, scene.nowMs)
      }
    },
    refusal(): number | undefined {
      const verdict: BreakerVerdict = breaker.tryCall(scene.nowMs)
      if (!verdict.pass) {
        return verdict.retryAfterMs
      }

      breaker.record(verdict.call, 'inconclusive', scene.nowMs)
      return undefined
    },
    opens(): void {
      while (breaker.state === 'closed') {
        scene.calls('failed')
      }

      expect(breaker.state).toBe('open')
    },
  }

  return scene
}

describe('a closed breaker', () => {
  it('stays closed while fewer than half of the calls fail', () => {
    const one = scene()
    for (let i = 0; i < 100; i++) {
      one.calls(i % 5 > 2 ? 'failed' : 'succeeded')
    }

    expect(one.breaker.state).toBe('closed')
    const half = scene()

    for (let i = 0; i < 6; i++) {
      half.calls(i % 2 ? 'failed' : 'succeeded')
    }

    expect(half.breaker.state).toBe('open')
  })

  it('opens at the fifth failure, not before, and reports when to retry', () => {
    const one = scene()
    one.calls('failed', 4)
    expect(one.breaker.state).toBe('closed')
    one.calls('failed')
    expect(one.breaker.state).toBe('open')
    expect(one.refusal()).toBe(1_000)
    one.nowMs += 400
    expect(one.refusal()).toBe(600)
  })

  it('opens if calls succeed but take too long', () => {
    const one = scene()
    one.ended('succeeded', 4, BREAKER.badAfterMs)
    expect(one.breaker.state).toBe('closed')
    one.ended('succeeded', 1, BREAKER.badAfterMs)
    expect(one.breaker.state).toBe('open')
    const fast = scene()
    fast.ended('succeeded', 50, BREAKER.badAfterMs - 1)
    expect(fast.breaker.state).toBe('closed')
  })

  it('ignores calls that are older than its sliding window', () => {
    const one = scene()
    one.calls('failed', 4)
    one.nowMs += BREAKER.windowMs
    one.calls('failed', 4)
    expect(one.breaker.state).toBe('closed')
    expect(one.breaker.counts(one.nowMs)).toMatchObject({ calls: 4, failed: 4 })
  })

  it('opens only on a failed call, not on a successful call that reaches the minimum call count', () => {
    const one = scene()
    one.calls('failed', 4)
    one.calls('succeeded')
    expect(one.breaker.state).toBe('closed')
    one.calls('failed')
    expect(one.breaker.state).toBe('open')
  })

  it('removes old calls from its counts gradually, and removes each call only once', () => {
    const one = scene()
    const counts = () => one.breaker.counts(one.nowMs)
    one.calls('failed', 2, 0)
    one.nowMs += BREAKER.windowMs / 2
    one.calls('failed', 1, 0)
    one.nowMs += BREAKER.windowMs / 2
    expect(counts()).toEqual({ calls: 1, failed: 1, bad: 1, late: 1 })
    one.opens()
    one.nowMs += BREAKER.openMs
    one.calls('succeeded', 2)
    one.nowMs += BREAKER.windowMs - BREAKER.openMs
    expect(counts()).toEqual({ calls: 2, failed: 0, bad: 0, late: 0 })
  })

  it('ignores calls that their callers abandoned', () => {
    const one = scene()
    one.calls('inconclusive', 100)
    expect(one.breaker.counts(one.nowMs).calls).toBe(0)
  })
})

describe('an open breaker', () => {
  it('allows exactly one probe once its open period is over', () => {
    const one = scene()
    one.opens()
    one.nowMs += 999
    expect(one.refusal()).toBe(1)
    one.nowMs += 1
    const probe = one.begins()
    expect(one.breaker.state).toBe('half-open')
    expect(one.refusal()).toBe(BREAKER.probeMs)
    one.breaker.record(probe, 'succeeded', one.nowMs)
    expect(one.breaker.state).toBe('half-open')
    one.calls('succeeded')
    expect(one.breaker.state).toBe('closed')
    expect(one.breaker.health(one.nowMs)).toBe('healthy')
  })

  it('doubles its open period with each failed probe, up to a limit', () => {
    const one = scene()
    one.opens()

    for (const openMs of [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]) {
      expect(one.refusal()).toBe(openMs)
      one.nowMs += openMs
      one.calls('failed', 1, 0)
      expect(one.breaker.state).toBe('open')
    }

    one.nowMs += 30_000
    one.calls('succeeded', 2)
    one.opens()
    expect(one.refusal()).toBe(1_000)
  })

  it('counts a probe as failed if it is slow or never finishes', () => {
    const slow = scene()
    slow.opens()
    slow.nowMs += 1_000
    slow.calls('succeeded', 1, BREAKER.badAfterMs)
    expect(slow.breaker.state).toBe('open')
    const lost = scene()
    lost.opens()
    lost.nowMs += 1_000
    const probe = lost.begins()
    lost.nowMs += BREAKER.probeMs
    expect([lost.refusal(), lost.refusal()]).toEqual([2_000, 2_000])
    lost.breaker.record(probe, 'succeeded', lost.nowMs)
    expect(lost.breaker.state).toBe('open')
  })

  it('closes after consecutive successful probes, and restarts the count when one fails', () => {
    const one = scene()
    one.opens()
    one.nowMs += 1_000
    one.calls('succeeded')
    one.calls('failed')
    one.nowMs += 2_000
    one.calls('succeeded')
    expect(one.breaker.state).toBe('half-open')
  })

  it('allows another probe if the previous one was abandoned by its caller', () => {
    const one = scene()
    one.opens()
    one.nowMs += 1_000
    one.calls('inconclusive', 3)
    one.calls('succeeded', 2)
    expect(one.breaker.state).toBe('closed')
  })

  it('ignores calls that began before it opened', () => {
    const one = scene()
    const old = Array.from({ length: 20 }, () => one.begins())
    one.opens()
    one.nowMs += 1_000
    const probe = one.begins()

    for (const call of old) {
      one.breaker.record(call, 'succeeded', one.nowMs)
    }

    expect(one.breaker.state).toBe('half-open')
    one.breaker.record(probe, 'failed', one.nowMs)

    for (const call of old) {
      one.breaker.record(call, 'failed', one.nowMs)
    }

    expect(one.refusal()).toBe(2_000)
  })

  it('still ignores calls from before it opened once it has closed again', () => {
    const one = scene()
    const old = Array.from({ length: 20 }, () => one.begins())
    one.opens()
    one.nowMs += 1_000
    one.calls('succeeded', 2)

    for (const call of old) {
      one.breaker.record(call, 'failed', one.nowMs)
    }

    expect(one.breaker.state).toBe('closed')
    expect(one.breaker.counts(one.nowMs)).toMatchObject({ calls: 2, failed: 0 })
  })

  it('adds jitter to its open period, so that callers probe at different times', () => {
    const openForMs = (random: number) => {
      const breaker = new CircuitBreaker(undefined, () => random)
      for (let i = 0; i < 5; i++) {
        breaker.recordWithoutTry(START, 'failed', START)
      }

      const verdict = breaker.tryCall(START)
      return verdict.pass ? 0 : verdict.retryAfterMs
    }

    expect([openForMs(0), openForMs(0.999)]).toEqual([750, 1_250])
  })
})

describe('a breaker’s health', () => {
  const healthAfter = (...calls: readonly (readonly [CallOutcome, number, number])[]) => {
    const one = scene(1_000)
    for (const [outcome, times, tookMs] of calls) {
      one.ended(outcome, times, tookMs)
    }

    return one.breaker.health(one.nowMs)
  }

  it('is healthy if at least 95% of calls succeed quickly, degraded if at least 80% do, and unhealthy otherwise', () => {
    expect(healthAfter()).toBe('unknown')
    expect(healthAfter(['succeeded', 95, 10], ['failed', 5, 10])).toBe('healthy')
    expect(healthAfter(['succeeded', 94, 10], ['failed', 6, 10])).toBe('degraded')
    expect(healthAfter(['succeeded', 80, 10], ['failed', 20, 10])).toBe('degraded')
    expect(healthAfter(['succeeded', 79, 10], ['failed', 21, 10])).toBe('unhealthy')
    expect(healthAfter(['succeeded', 95, 500], ['succeeded', 5, 501])).toBe('healthy')
    expect(healthAfter(['succeeded', 94, 10], ['succeeded', 6, 501])).toBe('degraded')
  })

  it('is unhealthy while the breaker is not closed, and unknown without recent calls', () => {
    const one = scene()
    one.opens()
    one.nowMs += 60_000
    expect(one.breaker.health(one.nowMs)).toBe('unhealthy')
    one.begins()
    expect(one.breaker.health(one.nowMs)).toBe('unhealthy')
    const calm = scene()
    calm.calls('succeeded')
    calm.nowMs += BREAKER.windowMs
    expect(calm.breaker.health(calm.nowMs)).toBe('unknown')
  })
})

it('a breaker recovers after any sequence of calls, allows one probe at a time, and allows no calls while it is open', async () => {
  const step = fc.record({
    afterMs: fc.nat(5_000),
    outcome: fc.constantFrom<CallOutcome>('succeeded', 'failed', 'inconclusive'),
    tookMs: fc.nat(12_000),
    tryCall: fc.boolean(),
  })

  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
      const breaker = new CircuitBreaker()
      let nowMs = START
      const out: BreakerCall[] = []

      for (const { afterMs, outcome, tryCall } of steps) {
        nowMs += afterMs
        const before = breaker.state
        const verdict = tryCall ? breaker.tryCall(nowMs) : undefined
        if (verdict?.pass) {
          expect(breaker.state).toBe(before === 'closed' ? 'closed' : 'half-open')
          const others = out.filter(({ epoch }) => epoch === verdict.call.epoch)

          if (breaker.state === 'half-open') {
            expect(others).toEqual([])
          }

          out.push(verdict.call)
        } else if (verdict !== undefined) {
          expect(verdict.retryAfterMs).toBeGreaterThan(0)
        }

        const [done] = tryCall ? [] : out.splice(0, 1)
        if (done !== undefined) {
          breaker.record(done, outcome, nowMs)
        }

        const { calls, failed, bad, late } = breaker.counts(nowMs)
        expect(0 <= failed && failed <= bad && bad <= late && late <= calls).toBe(true)
      }

      nowMs += 60_000

      for (let i = 0; i < 4; i++) {
        const verdict = breaker.tryCall(nowMs)
        if (verdict.pass) {
          breaker.record(verdict.call, 'succeeded', nowMs)
        }

        nowMs += 60_000
      }

      expect(breaker.state).toBe('closed')
    }),
    { numRuns: cases(500) },
  )
})
