// Tests how the circuit breaker of a Durable Object class interacts with the breakers of its
// individual objects.

import { describe, expect, it } from 'vitest'
import {
  type BreakerPermit,
  BreakerTable,
} from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import type { CallOutcome } from '../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'

const START = 1_000_000

function scene(objectsMax?: number) {
  const table = new BreakerTable(() => 0.5, objectsMax)
  const scene = {
    table,
    nowMs: START,
    begins(name: string): BreakerPermit | undefined {
      const verdict = table.tryCall(name, scene.nowMs)
      return verdict.pass ? verdict.call : undefined
    },
    /** Returns true if the call was allowed. */
    call(name: string, outcome: CallOutcome = 'succeeded'): boolean {
      const call = scene.begins(name)
      if (call !== undefined) {
        table.record(call, outcome, scene.nowMs)
      }

      return call !== undefined
    },
    refusedBy(name: string): 'object' | 'class' | undefined {
      const verdict = table.tryCall(name, scene.nowMs)
      if (!verdict.pass) {
        return verdict.by
      }

      table.record(verdict.call, 'inconclusive', scene.nowMs)
      return undefined
    },
  }

  return scene
}

describe('the breaker table', () => {
  it('does not open the class breaker because of one failing object', () => {
    const one = scene()

    // All calls begin before the first one fails, so they are not probes of an open breaker.
    const calls = Array.from({ length: 500 }, () => one.begins('bad'))
    for (const call of calls) {
      if (call !== undefined) {
        one.table.record(call, 'failed', one.nowMs)
      }
    }

    expect(one.table.tryCall('bad', one.nowMs)).toMatchObject({ by: 'object', retryAfterMs: 1_000 })

    for (let i = 0; i < 200; i++) {
      one.nowMs += 500
      one.call('bad', 'failed')
      expect(one.refusedBy(`good ${i}`)).toBe(undefined)
    }

    expect([one.refusedBy('bad'), one.table.classBreaker.state]).toEqual(['object', 'closed'])
  })

  it('reports which breaker refused a call, and a retry delay with jitter', () => {
    const table = new BreakerTable(() => 0)
    const fails = (name: string) => {
      const verdict = table.tryCall(name, START)
      if (verdict.pass) {
        table.record(verdict.call, 'failed', START)
      }
    }

    for (let i = 0; i < 5; i++) {
      fails('bad')
    }

    expect(table.tryCall('bad', START)).toEqual({ pass: false, by: 'object', retryAfterMs: 750 })

    for (let i = 0; i < 19; i++) {
      fails(`object ${i}`)
    }

    expect(table.tryCall('good', START)).toEqual({ pass: false, by: 'class', retryAfterMs: 750 })
  })

  it.each([10, 300])(
    'refuses no call to a healthy object while %i others keep failing',
    (count) => {
      const one = scene()
      for (let second = 0; second < 120; second++) {
        expect(one.call(`good ${second}`)).toBe(true)

        for (let i = 0; i < count; i++) {
          one.call(`bad ${i}`, 'failed')
        }

        one.nowMs += 1_000
      }

      expect(one.table.countFailingObjects().open).toBe(count)
    },
  )

  it('opens the breaker of an object whose only user waits for each timeout', () => {
    const one = scene()
    for (let i = 0; i < 5; i++) {
      const call = one.begins('hanging') as BreakerPermit
      one.nowMs += 10_000
      one.table.record(call, 'failed', one.nowMs)
    }

    expect(one.refusedBy('hanging')).toBe('object')
  })

  it('closes the breaker of a class again if all of its objects in use had failed', () => {
    const one = scene()
    for (let i = 0; i < 20; i++) {
      one.call(`object ${i}`, 'failed')
    }

    expect(one.refusedBy('object 0')).toBe('class')
    one.nowMs += 1_000

    // A broken object that retries first must not keep the class's breaker open.
    one.call('object 0', 'failed')
    expect([1, 2, 3].map(() => one.call('object 1'))).toEqual([true, true, true])
    expect(one.table.classBreaker.state).toBe('closed')
  })

  it('ignores a call that its caller abandoned', () => {
    const one = scene()
    const call = one.begins('slow') as BreakerPermit
    one.nowMs += 60_000
    one.table.record(call, 'inconclusive', one.nowMs)
    expect(one.table.countFailingObjects().closed).toBe(0)
  })

  it('refuses all calls when every object is failing, and allows them again after successful probes', () => {
    const one = scene()
    let passed = 0

    for (let i = 0; i < 100; i++) {
      if (one.call(`object ${i}`, 'failed')) {
        passed++
      }
    }

    expect([passed, one.refusedBy('another'), one.table.classBreaker.health(one.nowMs)]).toEqual([
      20,
      'class',
      'unhealthy',
    ])

    one.nowMs += 1_000
    expect([one.call('another'), one.call('third')]).toEqual([true, true])
    expect([one.table.classBreaker.state, one.refusedBy('fourth')]).toEqual(['closed', undefined])
  })

  it('does not use up an object’s probe when the class breaker refuses the call', () => {
    const one = scene()
    for (let i = 0; i < 5; i++) {
      one.call('bad', 'failed')
    }

    for (let i = 0; i < 30; i++) {
      one.call(`object ${i}`, 'failed')
    }

    one.nowMs += 1_000
    const probe = one.begins('another') as BreakerPermit
    expect([one.refusedBy('bad'), one.refusedBy('bad')]).toEqual(['class', 'class'])
    one.table.record(probe, 'succeeded', one.nowMs)
    expect([one.call('third'), one.call('bad'), one.call('bad')]).toEqual([true, true, true])
    expect(one.table.countFailingObjects().open).toBe(0)
  })

  it('keeps state only for objects that failed recently, up to a limit', () => {
    const one = scene(3)
    for (let i = 0; i < 1_000; i++) {
      one.call(`good ${i}`)
    }

    expect(one.table.countFailingObjects()).toEqual({ closed: 0, 'half-open': 0, open: 0 })

    for (const name of ['a', 'b', 'c', 'd']) {
      one.call(name, 'failed')
    }

    expect(one.table.countFailingObjects().closed).toBe(3)
    one.nowMs += 10_000

    for (const name of ['b', 'c', 'd']) {
      one.call(name)
    }

    expect(one.table.countFailingObjects()).toEqual({ closed: 0, 'half-open': 0, open: 0 })
  })
})
