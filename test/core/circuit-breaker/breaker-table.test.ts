// Circuit breakers of a class of objects and of single objects. Also load shedding.

import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { BreakerTable, type ObjectCall } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import type { CallOutcome } from '../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import { IN_FLIGHT_MS_MAX } from '../../../protocol/core/edge/circuit-breaker/limits.ts'
import { LoadShedder } from '../../../protocol/core/edge/circuit-breaker/load-shedding.ts'

const START = 1_000_000

function scene(objectsMax?: number) {
  const table = new BreakerTable(() => 0.5, objectsMax)
  const scene = {
    table,
    nowMs: START,
    begins(name: string): ObjectCall | undefined {
      const verdict = table.ask(name, scene.nowMs)
      return verdict.pass ? verdict.call : undefined
    },
    /** Returns true if the call was allowed. */
    call(name: string, outcome: CallOutcome = 'succeeded'): boolean {
      const call = scene.begins(name)
      if (call !== undefined) table.ended(call, outcome, scene.nowMs)
      return call !== undefined
    },
    refusedBy(name: string): 'object' | 'class' | undefined {
      const verdict = table.ask(name, scene.nowMs)
      if (!verdict.pass) return verdict.by
      table.ended(verdict.call, 'unheard', scene.nowMs)
      return undefined
    },
  }
  return scene
}

describe('breaker table', () => {
  it('breaker table: one failing object does not open the breaker of its class', () => {
    const one = scene()
    // All calls begin before the first one fails, so they are not probes of an open breaker.
    const calls = Array.from({ length: 500 }, () => one.begins('bad'))
    for (const call of calls) if (call !== undefined) one.table.ended(call, 'failed', one.nowMs)
    expect(one.table.ask('bad', one.nowMs)).toMatchObject({ by: 'object', retryAfterMs: 1_000 })
    for (let i = 0; i < 200; i++) {
      one.nowMs += 500
      one.call('bad', 'failed')
      expect(one.refusedBy(`good ${i}`)).toBe(undefined)
    }
    expect([one.refusedBy('bad'), one.table.state]).toEqual(['object', 'closed'])
  })

  it('breaker table: a refusal names its breaker, and a retry time with jitter', () => {
    const table = new BreakerTable(() => 0)
    const fails = (name: string) => {
      const verdict = table.ask(name, START)
      if (verdict.pass) table.ended(verdict.call, 'failed', START)
    }
    for (let i = 0; i < 5; i++) fails('bad')
    expect(table.ask('bad', START)).toEqual({ pass: false, by: 'object', retryAfterMs: 750 })
    for (let i = 0; i < 15; i++) fails(`object ${i}`)
    expect(table.ask('good', START)).toEqual({ pass: false, by: 'class', retryAfterMs: 750 })
  })

  it('breaker table: opens the class for a few failing objects whose own breakers are closed', () => {
    const one = scene()
    for (let i = 0; i < 20; i++) one.call(`object ${i % 5}`, 'failed')
    expect(one.refusedBy('another')).toBe('class')
  })

  it('breaker table: two good calls in a row to a bad object close its breaker and that of the class', () => {
    const one = scene()
    for (let i = 0; i < 5; i++) one.call('bad', 'failed')
    for (let i = 0; i < 15; i++) one.call(`object ${i}`, 'failed')
    one.nowMs += 1_000
    one.call('bad')
    expect(one.table.objects()['half-open']).toBe(1)
    one.call('bad')
    expect([one.table.state, one.table.objects()['half-open']]).toEqual(['closed', 0])
    expect(one.table.counts(one.nowMs)).toMatchObject({ calls: 2, failed: 0 })
  })

  it('breaker table: ignores a call whose caller went away', () => {
    const one = scene()
    const call = one.begins('slow') as ObjectCall
    one.nowMs += 60_000
    one.table.ended(call, 'unheard', one.nowMs)
    expect(one.table.objects().closed).toBe(0)
  })

  it('breaker table: refuses all calls when all objects fail, and recovers', () => {
    const one = scene()
    let passed = 0
    for (let i = 0; i < 100; i++) if (one.call(`object ${i}`, 'failed')) passed++
    expect([passed, one.refusedBy('another'), one.table.health(one.nowMs)]).toEqual([
      20,
      'class',
      'unhealthy',
    ])
    one.nowMs += 1_000
    expect([one.call('another'), one.call('third')]).toEqual([true, true])
    expect([one.table.state, one.refusedBy('fourth')]).toEqual(['closed', undefined])
  })

  it('breaker table: a refusal by the class does not use up the probe of an object', () => {
    const one = scene()
    for (let i = 0; i < 5; i++) one.call('bad', 'failed')
    for (let i = 0; i < 30; i++) one.call(`object ${i}`, 'failed')
    one.nowMs += 1_000
    const probe = one.begins('another') as ObjectCall
    expect([one.refusedBy('bad'), one.refusedBy('bad')]).toEqual(['class', 'class'])
    one.table.ended(probe, 'succeeded', one.nowMs)
    expect([one.call('third'), one.call('bad'), one.call('bad')]).toEqual([true, true, true])
    expect(one.table.objects().open).toBe(0)
  })

  it('breaker table: keeps state only for objects that failed recently, up to a limit', () => {
    const one = scene(3)
    for (let i = 0; i < 1_000; i++) one.call(`good ${i}`)
    expect(one.table.objects()).toEqual({ closed: 0, 'half-open': 0, open: 0 })
    for (const name of ['a', 'b', 'c', 'd']) one.call(name, 'failed')
    expect(one.table.objects().closed).toBe(3)
    one.nowMs += 10_000
    for (const name of ['b', 'c', 'd']) one.call(name)
    expect(one.table.objects()).toEqual({ closed: 0, 'half-open': 0, open: 0 })
  })
})

describe('load shedding', () => {
  it('load shedder: refuses no request at low load', () => {
    const shedding = new LoadShedder()
    for (let i = 0; i < 100; i++)
      for (const priority of PRIORITIES) expect(shedding.enter(priority, false, 0, 1_000).pass).toBe(true)
  })

  it('load shedder: refuses low priorities first and most, and critical requests never', () => {
    const shedding = new LoadShedder()
    for (let i = 0; i < 750; i++) for (const priority of PRIORITIES) shedding.enter(priority, false, 0, 750)
    const { critical, high, normal, low } = shedding.shed
    expect(critical).toBe(0)
    expect(low).toBeGreaterThan(normal)
    expect(normal).toBeGreaterThan(high)
    expect(high).toBeGreaterThan(0)
    expect(shedding.inFlight).toMatchObject({ critical: 750, high: 250 })
  })

  it('load shedder: limits a priority to its share only while the total load is above its threshold', () => {
    const shedding = new LoadShedder()
    const enters = (priority: (typeof PRIORITIES)[number]) => shedding.enter(priority, false, 0, 100).pass
    for (let i = 0; i < 42; i++) enters('critical')
    expect(Array.from({ length: 9 }, () => enters('low'))).toEqual([...Array(8).fill(true), false])
    shedding.leave('critical')
    expect([enters('low'), enters('low')]).toEqual([true, false])
  })

  it('load shedder: forgets a request that has not ended after IN_FLIGHT_MS_MAX', () => {
    const shedding = new LoadShedder()
    const enters = (nowMs: number) => shedding.enter('low', false, nowMs, 1).pass
    expect([enters(0), enters(IN_FLIGHT_MS_MAX), enters(IN_FLIGHT_MS_MAX + 1)]).toEqual([true, false, true])
    shedding.leave('low')
    expect(shedding.inFlight.low).toBe(0)
  })

  it('load shedder: admits one request of each priority even at the lowest limit', () => {
    const shedding = new LoadShedder()
    expect([1, 2].map(() => shedding.enter('low', true, 0, 1).pass)).toEqual([true, false])
  })

  it('load shedder: limits each priority to its share while a dependency is slow', () => {
    const shedding = new LoadShedder()
    const enters = (priority: (typeof PRIORITIES)[number]) => shedding.enter(priority, true, 0, 75).pass
    for (const [priority, share] of [
      ['normal', 10],
      ['low', 5],
    ] as const) {
      for (let i = 0; i < share; i++) expect(enters(priority)).toBe(true)
      expect(enters(priority)).toBe(false)
      shedding.leave(priority)
      expect(enters(priority)).toBe(true)
    }
    for (let i = 0; i < 40; i++) expect(enters('high')).toBe(true)
    expect(shedding.enter('low', true, 0, 75)).toEqual({ pass: false, retryAfterMs: 5_000 })
    expect(shedding.enter('low', false, 0, 150)).toEqual({ pass: true })
  })
})
