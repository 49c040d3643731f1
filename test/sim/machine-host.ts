// Runs a machine in virtual time, as client/core/base/machine-runner.ts does in a page. Throws if
// the machine keeps waking without time advancing.

import type { Machine } from '../../protocol/core/base/machine-interface.ts'
import type { ScheduledEvent, World } from './simulator.ts'

/** A machine that wakes more often than this at a single instant is in an endless loop. */
const WAKES_AT_ONCE_MAX = 100

export class MachineHost<Input, Effect> {
  readonly #world: World
  readonly #name: string
  readonly #machine: Machine<Input | { readonly kind: 'wake' }, Effect>
  readonly #perform: (effect: Effect) => void
  readonly #inputs: (Input | { readonly kind: 'wake' })[] = []
  #isRunning = false
  #isStopped = false
  #alarm: ScheduledEvent | undefined
  #wokeAtMs = 0
  #wakesAtSameTime = 0

  constructor(
    world: World,
    name: string,
    machine: Machine<Input | { readonly kind: 'wake' }, Effect>,
    perform: (effect: Effect) => void,
  ) {
    this.#world = world
    this.#name = name
    this.#machine = machine
    this.#perform = perform
  }

  dispatch(input: Input | { readonly kind: 'wake' }): void {
    if (this.#isStopped) {
      return
    }

    this.#inputs.push(input)

    if (this.#isRunning) {
      return
    }

    this.#isRunning = true

    for (let next = this.#inputs.shift(); next !== undefined; next = this.#inputs.shift()) {
      for (const effect of this.#machine.receive(next, this.#world.nowMs)) {
        this.#perform(effect)
      }
    }

    this.#isRunning = false
    this.#rearm()
  }

  /** Cancels all alarms, because the client has closed or its computer will never wake up. */
  stop(): void {
    this.#isStopped = true
    this.#alarm?.cancel()
    this.#alarm = undefined
  }

  #rearm(): void {
    const atMs = this.#machine.wakeAtMs
    if (this.#isStopped || this.#alarm?.atMs === atMs) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = atMs === undefined ? undefined : this.#world.at(atMs, () => this.#wake())
  }

  #wake(): void {
    this.#alarm = undefined
    this.#wakesAtSameTime = this.#wokeAtMs === this.#world.nowMs ? this.#wakesAtSameTime + 1 : 0
    this.#wokeAtMs = this.#world.nowMs

    if (this.#wakesAtSameTime > WAKES_AT_ONCE_MAX) {
      throw new Error(`${this.#name} keeps waking at ${this.#wokeAtMs} without time advancing`)
    }

    this.dispatch({ kind: 'wake' })
  }
}
