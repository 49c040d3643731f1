// Tests the failover machine in virtual time, while edges fail, get health checks and recover.

import { describe, expect, it } from 'vitest'
import { NEVER } from '../../../protocol/core/base/units.ts'
import {
  EDGE_PAUSE_MAX_MS,
  EDGE_RETURN_PERIOD_MS,
  EDGE_RETURN_SPREAD_MS,
  EDGE_STEADY_MS,
} from '../../../protocol/core/failover/limits.ts'
import { FailoverMachine } from '../../../protocol/core/failover/machine.ts'
import { seeded } from '../../support/seeded-random.ts'

/**
 * Simulates edges that can be switched on and off. Virtual time jumps from one timer to the next.
 */
class Scene {
  readonly machine: FailoverMachine
  readonly there: boolean[]
  readonly uses: { readonly edge: number; readonly atMs: number }[] = []
  readonly looks: { readonly edge: number; readonly atMs: number }[] = []
  nowMs = 1_000_000
  /** Delay before the result of a health check is reported to the machine. */
  answerMs = 50
  #answers: { readonly edge: number; readonly atMs: number }[] = []

  constructor(discovered: boolean[], seed = 1, phaseMs = 0) {
    this.machine = new FailoverMachine({
      edges: discovered.map((isDiscovered) => ({ isDiscovered })),
      random: seeded(seed),
      phaseMs,
    })
    this.there = discovered.map(() => true)
  }

  dispatch(input: Parameters<FailoverMachine['receive']>[0]): void {
    for (const { kind, edge } of this.machine.receive(input, this.nowMs)) {
      if (kind === 'use') {
        this.uses.push({ edge, atMs: this.nowMs })
      } else {
        this.looks.push({ edge, atMs: this.nowMs })
        this.#answers.push({ edge, atMs: this.nowMs + this.answerMs })
      }
    }
  }

  start(): this {
    this.dispatch({ kind: 'socketAccepted', edge: 0 })
    return this
  }

  pass(ms: number): this {
    const untilMs = this.nowMs + ms
    for (;;) {
      this.#answers.sort((one, other) => one.atMs - other.atMs)
      const [answer] = this.#answers
      const wakeAtMs = this.machine.wakeAtMs ?? Number.POSITIVE_INFINITY
      const atMs = Math.min(answer?.atMs ?? Number.POSITIVE_INFINITY, wakeAtMs)
      if (atMs > untilMs) {
        break
      }

      this.nowMs = Math.max(this.nowMs, atMs)

      if (answer !== undefined && answer.atMs <= atMs) {
        this.#answers.shift()
        this.dispatch({
          kind: 'tested',
          edge: answer.edge,
          answered: this.there[answer.edge] === true,
        })
      } else {
        this.dispatch({ kind: 'wake' })
      }
    }

    this.nowMs = untilMs
    return this
  }

  get states(): string[] {
    return this.there.map((_, edge) => this.machine.stateOf(edge))
  }
}

const two = (seed?: number, phaseMs?: number) => new Scene([false, false], seed, phaseMs).start()

/**
 * Takes the first edge down until the client has left it, and returns how long the client then
 * stays away.
 */
function timeAway(scene: Scene): number {
  scene.there[0] = false
  scene.dispatch({ kind: 'socketLost', edge: 0 })
  scene.pass(5_000).there[0] = true
  const sinceMs = scene.nowMs
  expect(scene.machine.currentIndex).toBe(1)

  while (scene.machine.currentIndex !== 0) {
    scene.pass(1_000)
  }

  return scene.nowMs - sinceMs
}

describe('the failover machine', () => {
  it('forgets the relapses of an edge that has since worked for ten minutes', () => {
    const scene = two()
    for (let relapses = 0; relapses < 3; relapses++) {
      timeAway(scene)
    }

    expect(timeAway(scene)).toBeGreaterThan(300_000)
    expect(timeAway(scene.pass(600_000))).toBeLessThan(60_000)
  })

  it('counts no relapse for an edge that it used only because no other one worked', () => {
    const scene = two()
    scene.there[1] = false

    for (let failures = 0; failures < 3; failures++) {
      scene.there[0] = false
      scene.dispatch({ kind: 'socketLost', edge: 0 })
      scene.pass(5_000).there[0] = true
      scene.pass(10_000)
    }

    scene.there[1] = true
    expect(timeAway(scene.pass(60_000))).toBeLessThan(60_000)
  })

  it('runs no health checks while the first edge works', () => {
    const scene = two().pass(3_600_000)
    expect([scene.looks, scene.uses, scene.states]).toEqual([[], [], ['healthy', 'untried']])
  })

  it('checks an edge’s health when a socket breaks, and keeps using the edge if it responds', () => {
    const scene = two()
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(60_000)
    expect([scene.uses, scene.states]).toEqual([[], ['healthy', 'healthy']])
    expect(scene.looks.map(({ edge }) => edge)).toEqual([0, 1])
  })

  it('switches to the next edge within seconds, after three failed health checks', () => {
    const scene = two()
    scene.there[0] = false
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(2_000)
    expect(scene.uses).toEqual([{ edge: 1, atMs: expect.any(Number) }])
    const usedMs = scene.uses[0]?.atMs ?? 0
    expect(scene.looks.filter(({ edge, atMs }) => edge === 0 && atMs < usedMs).length).toBe(3)
    expect(scene.machine.order).toEqual([1])
  })

  it('leaves an edge that refuses sockets, even if it answers health checks', () => {
    const scene = two()
    for (let i = 0; i < 3; i++) {
      // When ten rooms are refused at the same time, that counts as a single failure.
      for (let room = 0; room < 10; room++) {
        scene.dispatch({ kind: 'socketRefused', edge: 0 })
      }

      expect(scene.uses.length).toBe(i === 2 ? 1 : 0)
      scene.pass(1_000)
    }

    expect(scene.machine.currentIndex).toBe(1)
  })

  it('returns to a recovered edge once it has been stable, at the next scheduled return time', () => {
    for (let seed = 1; seed <= 50; seed++) {
      const scene = two(seed, 7_000)
      scene.there[0] = false
      scene.dispatch({ kind: 'socketLost', edge: 0 })
      scene.pass(600_000)
      const backMs = scene.nowMs
      scene.there[0] = true
      scene.pass(
        EDGE_PAUSE_MAX_MS + EDGE_STEADY_MS * 2 + EDGE_RETURN_PERIOD_MS + EDGE_RETURN_SPREAD_MS,
      )
      expect(scene.machine.currentIndex).toBe(0)
      const { atMs } = scene.uses[1] as { atMs: number }
      expect(atMs - backMs).toBeGreaterThan(EDGE_STEADY_MS)
      expect((atMs + 7_000) % EDGE_RETURN_PERIOD_MS).toBeLessThan(EDGE_RETURN_SPREAD_MS)
      expect(scene.pass(3_600_000).uses.length).toBe(2)
    }
  })

  it('waits longer before returning to an edge each time that edge fails again', () => {
    const scene = two()
    const returns: number[] = []

    for (let round = 0; round < 3; round++) {
      scene.there[0] = false
      scene.dispatch({ kind: 'socketLost', edge: 0 })
      scene.pass(3_000)
      scene.there[0] = true
      const upMs = scene.nowMs
      scene.pass(600_000)
      returns.push((scene.uses.at(-1)?.atMs ?? 0) - upMs)

      // Moves the clock back, so that the next failure comes soon after the return.
      scene.nowMs -= 500_000
    }

    expect(returns[1]).toBeGreaterThan(20_000)
    expect(returns[2]).toBeGreaterThan(80_000)
  })

  it('sends few health checks to an edge that has been down for a long time', () => {
    const scene = two()
    scene.there[0] = false
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(3_600_000)
    const looks = scene.looks.filter(({ edge }) => edge === 0).length
    expect(looks).toBeLessThan(3_600_000 / (EDGE_PAUSE_MAX_MS / 2))
    expect(looks).toBeGreaterThan(3_600_000 / (EDGE_PAUSE_MAX_MS * 1.2))
  })

  it('uses the first edge that recovers after all edges have failed', () => {
    const scene = two()
    scene.there.fill(false)
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(60_000)
    expect(scene.states).toEqual(['failed', 'failed'])
    scene.there[1] = true
    scene.pass(EDGE_PAUSE_MAX_MS + 100)
    expect(scene.machine.currentIndex).toBe(1)
    scene.there[0] = true
    scene.pass(90_000)
    expect(scene.machine.currentIndex).toBe(0)
  })

  it('checks the health of the edges immediately when the network changes', () => {
    const scene = two()
    scene.there.fill(false)
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(3_600_000)
    scene.there.fill(true)
    scene.dispatch({ kind: 'networkChanged' })
    scene.pass(100)
    expect(scene.states.includes('healthy')).toBe(true)
  })

  it('tries discovered edges in order of rank, and skips those that are no longer recommended', () => {
    const scene = new Scene([false]).start()
    const learns = (edge: number, rank: number, isNew = true, isThere = true) => {
      scene.there[edge] = isThere
      scene.dispatch({ kind: isNew ? 'edgeAdded' : 'rankChanged', edge, rank })
    }
    learns(1, 1_001)
    learns(2, 1_000)
    learns(3, 999)
    learns(3, NEVER, false)
    scene.pass(60_000)
    expect(scene.looks).toEqual([])
    scene.there[0] = false
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(5_000)
    expect(scene.uses.map(({ edge }) => edge)).toEqual([2])
    scene.there[2] = false
    scene.dispatch({ kind: 'socketLost', edge: 2 })
    scene.pass(5_000)
    expect(scene.uses.map(({ edge }) => edge)).toEqual([2, 1])

    // While no edge works, a newly discovered edge replaces the expired one and gets a health check
    // immediately.
    scene.there[1] = false
    scene.dispatch({ kind: 'socketLost', edge: 1 })
    scene.pass(5_000)
    learns(3, 1_000)
    scene.pass(100)
    expect(scene.uses.map(({ edge }) => edge)).toEqual([2, 1, 3])
    scene.there[0] = true
    scene.pass(60_000)
    expect(scene.machine.currentIndex).toBe(0)
    expect(() => learns(0, 1)).toThrow(RangeError)
    expect(() => learns(9, 1)).toThrow(RangeError)
  })

  it('contacts discovered edges only after the configured edge has failed, not after one broken socket', () => {
    const scene = new Scene([false, true]).start()
    const contacts = () => scene.looks.filter(({ edge }) => edge === 1).length
    const breaks = (isThere: boolean) => {
      scene.there[0] = isThere
      scene.dispatch({ kind: 'socketLost', edge: 0 })
      scene.pass(60_000)
    }

    breaks(true)
    expect(contacts()).toBe(0)
    breaks(false)
    expect([contacts(), scene.machine.currentIndex]).toEqual([1, 1])
  })

  it('uses discovered edges only while no configured edge works', () => {
    const scene = new Scene([false, false, true]).start()
    scene.there[0] = false
    scene.there[1] = false
    scene.dispatch({ kind: 'socketLost', edge: 0 })
    scene.pass(30_000)
    expect(scene.machine.currentIndex).toBe(2)
    scene.there[1] = true
    scene.pass(90_000)
    expect(scene.machine.currentIndex).toBe(1)
    expect(scene.machine.order).toEqual([1])
  })

  it('maintains its invariants under random events', () => {
    for (let seed = 1; seed <= 300; seed++) {
      const random = seeded(seed)
      const scene = new Scene([false, false, true], seed, 3_000).start()

      for (let step = 0; step < 60; step++) {
        const edge = Math.floor(random() * 3)
        scene.there[edge] = random() < 0.5
        scene.answerMs = random() * 3_000
        const kind = (['socketLost', 'socketRefused', 'socketAccepted', 'networkChanged'] as const)[
          Math.floor(random() * 4)
        ]
        scene.dispatch(
          kind === 'networkChanged' ? { kind } : { kind: kind ?? 'socketAccepted', edge },
        )
        const before = scene.looks.length
        scene.pass(random() * 30_000)
        expect(scene.looks.length - before).toBeLessThan(150)
        expect(scene.machine.order[0]).toBe(scene.machine.currentIndex)
      }

      for (const [i, use] of scene.uses.entries()) {
        expect(use.edge).not.toBe(scene.uses[i - 1]?.edge ?? 0)
      }

      scene.there.fill(true)
      scene.pass(900_000)
      expect(scene.machine.currentIndex).toBe(0)
    }
  })
})
