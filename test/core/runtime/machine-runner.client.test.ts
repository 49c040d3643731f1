// Tests that a machine runner sets as few timers as possible. On a busy page, setting timers costs
// more than running the machines.

import { describe, expect, it } from 'vitest'
import { MachineRunner } from '../../../client/core/base/machine-runner.ts'

/** A machine that requests a wake-up a fixed time after its last input. */
class Patient {
  wakeAtMs: number | undefined
  wakes = 0
  readonly #afterMs: number

  constructor(afterMs: number) {
    this.#afterMs = afterMs
  }

  receive(input: { readonly kind: 'heard' | 'wake' }, nowMs: number): readonly never[] {
    if (input.kind === 'wake') {
      this.wakes++
    }

    this.wakeAtMs = input.kind === 'wake' ? undefined : nowMs + this.#afterMs
    return []
  }
}

function hosted(afterMs: number) {
  const clock = { nowMs: 0, set: 0, alarms: new Map<number, () => void>() }
  const machine = new Patient(afterMs)
  const host = new MachineRunner(machine, () => {}, {
    nowMs: () => clock.nowMs,
    setAlarm: (atMs, ring) => {
      const id = ++clock.set
      clock.alarms.set(id, () => atMs <= clock.nowMs && clock.alarms.delete(id) && ring())
      return { atMs, cancel: () => clock.alarms.delete(id) }
    },
  })

  const passes = (ms: number) => {
    clock.nowMs += ms
    for (const ring of [...clock.alarms.values()]) {
      ring()
    }
  }

  return { clock, machine, host, passes }
}

describe('the machine runner', () => {
  it('does not set a new timer for each input that postpones the wake-up, and still wakes on time', () => {
    const { clock, machine, host, passes } = hosted(500)
    for (let i = 0; i < 1_000; i++) {
      host.dispatch({ kind: 'heard' })
      passes(1)
    }

    expect(clock.set).toBeLessThanOrEqual(3)
    expect(machine.wakes).toBe(0)
    passes(498)
    expect(machine.wakes).toBe(0)
    passes(1)
    expect(machine.wakes).toBe(1)
    expect(clock.alarms.size).toBe(0)
  })

  it('has no timer after stop(), or if its machine is idle', () => {
    const { clock, machine, host } = hosted(500)
    host.dispatch({ kind: 'heard' })
    expect(clock.alarms.size).toBe(1)
    machine.wakeAtMs = undefined
    host.dispatch({ kind: 'wake' })
    expect(clock.alarms.size).toBe(0)
    host.dispatch({ kind: 'heard' })
    host.stop()
    expect(clock.alarms.size).toBe(0)
  })
})
