// Tests the failover machine one input at a time, to check how the state of each edge changes.

import { describe, expect, it } from 'vitest'
import { NEVER } from '../../../protocol/core/base/units.ts'
import {
  EDGE_FAILURES_MAX,
  EDGE_PAUSE_MIN_MS,
  EDGE_STEADY_MS,
  SUSPECT_TEST_INTERVAL_MS,
} from '../../../protocol/core/failover/limits.ts'
import { type FailoverInput, FailoverMachine } from '../../../protocol/core/failover/machine.ts'

/**
 * A failover machine with several edges, of which the first is in use. The clock advances only when
 * a test advances it.
 */
class Alone {
  readonly machine: FailoverMachine
  nowMs = 1_000_000

  constructor(discovered: readonly boolean[]) {
    this.machine = new FailoverMachine({
      edges: discovered.map((isDiscovered) => ({ isDiscovered })),
      random: () => 0.5,
      phaseMs: 0,
    })
    this.dispatch({ kind: 'socketAccepted', edge: 0 })
  }

  /**
   * Passes an input to the machine, and returns the effects as strings such as 'test 0' or 'use 1'.
   */
  dispatch(input: FailoverInput): string[] {
    return this.machine.receive(input, this.nowMs).map(({ kind, edge }) => `${kind} ${edge}`)
  }

  /**
   * Waits until the edge is due for a health check, reports the given result to the machine, and
   * returns the effects.
   */
  looks(edge: number, answered: boolean): string[] {
    this.nowMs = Math.max(this.nowMs, this.machine.wakeAtMs ?? this.nowMs)
    const looked = this.dispatch({ kind: 'wake' })
    return [...looked, ...this.dispatch({ kind: 'tested', edge, answered })]
  }

  fails(edge: number): string[] {
    return Array.from({ length: EDGE_FAILURES_MAX }, () => this.looks(edge, false)).flat()
  }

  get states(): string[] {
    return [0, 1, 2].flatMap((edge) => {
      try {
        return this.machine.stateOf(edge)
      } catch {
        return []
      }
    })
  }
}

describe('at startup', () => {
  it('no health checks run while the first edge accepts sockets', () => {
    expect(new Alone([false, false]).machine.wakeAtMs).toBe(undefined)
  })

  it('an edge that never answered is replaced after one failure', () => {
    const machine = new FailoverMachine({
      edges: [false, false, true].map((isDiscovered) => ({ isDiscovered })),
      random: () => 0.5,
      phaseMs: 0,
    })

    const dispatch = (input: FailoverInput) =>
      machine.receive(input, 1_000_000).map(({ kind, edge }) => `${kind} ${edge}`)
    expect(dispatch({ kind: 'networkChanged' })).toEqual(['test 0', 'test 1'])
    expect(dispatch({ kind: 'tested', edge: 0, answered: false })).toEqual(['use 1'])
    expect(dispatch({ kind: 'tested', edge: 1, answered: false })).toEqual(['use 2', 'test 2'])
  })

  it('the failover order contains only usable edges that the application listed', () => {
    const one = new Alone([false, false, true])
    expect(one.machine.order).toEqual([0, 1])
    one.dispatch({ kind: 'socketAccepted', edge: 1 })
    expect(one.states).toEqual(['healthy', 'healthy', 'untried'])
  })
})

describe('an edge', () => {
  it('has at most one health check in progress, and is suspect until it answers', () => {
    const one = new Alone([false, false, true])
    expect(one.dispatch({ kind: 'socketLost', edge: 1 })).toEqual(['test 1'])
    expect(one.dispatch({ kind: 'socketLost', edge: 1 })).toEqual([])
    expect(one.dispatch({ kind: 'tested', edge: 1, answered: true })).toEqual([])
    expect(one.states).toEqual(['healthy', 'healthy', 'untried'])

    // The next edge is already known to be healthy, so it gets no health check.
    expect(one.dispatch({ kind: 'socketLost', edge: 0 })).toEqual(['test 0'])
    expect(one.states).toEqual(['suspect', 'healthy', 'untried'])
    expect(one.dispatch({ kind: 'socketAccepted', edge: 0 })).toEqual([])
    expect(one.states[0]).toBe('healthy')
  })

  it('is marked as failed after EDGE_FAILURES_MAX unanswered health checks in a row, and any response resets the count', () => {
    for (const kind of ['tested', 'socketAccepted'] as const) {
      const one = new Alone([false, false])
      one.dispatch({ kind: 'socketLost', edge: 0 })

      for (let n = 1; n < EDGE_FAILURES_MAX; n++) {
        one.looks(0, false)
      }

      one.dispatch(kind === 'tested' ? { kind, edge: 0, answered: true } : { kind, edge: 0 })
      one.dispatch({ kind: 'socketLost', edge: 0 })

      for (let n = 1; n < EDGE_FAILURES_MAX; n++) {
        expect(one.looks(0, false)).not.toContain('use 1')
      }

      expect(one.states[0]).toBe('suspect')
    }
  })

  it('is marked as failed after it refuses several sockets, and an accepted socket resets the count', () => {
    const one = new Alone([false, false])
    const shut = () => {
      one.nowMs += SUSPECT_TEST_INTERVAL_MS
      return one.dispatch({ kind: 'socketRefused', edge: 0 })
    }
    expect(shut()).toEqual(['test 0', 'test 1'])
    expect(one.states[0]).toBe('suspect')

    // The edge stays suspect even though it responds to a health check.
    one.dispatch({ kind: 'tested', edge: 0, answered: true })
    expect(one.states[0]).toBe('suspect')
    shut()
    one.dispatch({ kind: 'socketAccepted', edge: 0 })
    expect([shut(), shut()].flat()).not.toContain('use 1')
    expect(shut()).toContain('use 1')
    expect([shut(), one.states[0]]).toEqual([[], 'failed'])
  })

  it('that has failed is checked at growing intervals, and immediately when the network changes', () => {
    const one = new Alone([false, false])
    one.dispatch({ kind: 'socketLost', edge: 0 })
    one.dispatch({ kind: 'tested', edge: 1, answered: true })
    one.fails(0)
    const waits: number[] = []

    for (let n = 0; n < 3; n++) {
      waits.push((one.machine.wakeAtMs ?? 0) - one.nowMs)
      one.looks(0, false)
    }

    expect(waits.map((ms) => ms / waits[0]!)).toEqual([1, 2, 4])
    expect(one.dispatch({ kind: 'networkChanged' })).toEqual(['test 0', 'test 1'])
    one.dispatch({ kind: 'tested', edge: 1, answered: true })
    one.dispatch({ kind: 'tested', edge: 0, answered: false })
    expect((one.machine.wakeAtMs ?? 0) - one.nowMs).toBeLessThanOrEqual(EDGE_PAUSE_MIN_MS)
  })
})

describe('a failed edge', () => {
  it('is used again after several successful health checks in a row, and a failed check resets the count', () => {
    const one = new Alone([false, false])
    one.dispatch({ kind: 'socketLost', edge: 0 })
    one.dispatch({ kind: 'tested', edge: 1, answered: true })
    one.fails(0)
    one.looks(0, true)
    expect(one.states[0]).toBe('recovering')
    one.looks(0, false)
    expect(one.states[0]).toBe('failed')
    const sinceMs = one.nowMs

    while (one.machine.currentIndex !== 0) {
      one.looks(0, true)
    }

    expect(one.states[0]).toBe('healthy')
    expect(one.nowMs - sinceMs).toBeGreaterThan(EDGE_STEADY_MS)
  })
})

describe('when no edge works', () => {
  it('all configured edges get health checks, and the first to respond is used', () => {
    const one = new Alone([false, false])
    one.dispatch({ kind: 'edgeAdded', edge: 2, rank: NEVER })
    one.dispatch({ kind: 'socketLost', edge: 0 })
    one.dispatch({ kind: 'tested', edge: 0, answered: true })
    one.dispatch({ kind: 'socketLost', edge: 0 })

    for (const edge of [1, 0]) {
      for (let n = 0; n < EDGE_FAILURES_MAX; n++) {
        one.nowMs += SUSPECT_TEST_INTERVAL_MS
        one.dispatch({ kind: 'socketRefused', edge })
      }
    }

    expect(one.states).toEqual(['failed', 'failed', 'untried'])
    one.dispatch({ kind: 'tested', edge: 1, answered: false })
    expect(one.dispatch({ kind: 'tested', edge: 1, answered: true })).toEqual(['use 1'])
    expect([one.machine.currentIndex, one.states[1]]).toEqual([1, 'healthy'])
  })

  it('discovered edges are tried only after the configured edges', () => {
    const one = new Alone([false, true, false])
    one.dispatch({ kind: 'socketLost', edge: 0 })
    expect(one.fails(0)).toContain('use 2')
    expect(one.machine.order).toEqual([2])
  })
})

describe('after unanswered pings', () => {
  it('one failed health check triggers a failover if the next edge answers', () => {
    const client = new Alone([false, false])
    client.dispatch({ kind: 'tested', edge: 1, answered: true })
    client.nowMs++
    expect(client.dispatch({ kind: 'pingsUnanswered', edge: 0 })).toEqual(['test 0', 'test 1'])
    client.dispatch({ kind: 'tested', edge: 1, answered: true })
    expect(client.dispatch({ kind: 'tested', edge: 0, answered: false })).toEqual(['use 1'])
  })

  it('one failed health check does not trigger a failover while no other edge answers', () => {
    const client = new Alone([false, false])
    client.dispatch({ kind: 'tested', edge: 1, answered: true })
    client.nowMs++
    client.dispatch({ kind: 'pingsUnanswered', edge: 0 })
    expect(client.dispatch({ kind: 'tested', edge: 0, answered: false })).toEqual([])
  })
})
