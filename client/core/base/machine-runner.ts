// Runs a state machine in a page or a process. The runner feeds a machine its inputs one at a time,
// passes each effect to a callback, and wakes the machine at the time that it requests in
// `wakeAtMs`. It sets no timer before the first input, so start a machine by dispatching one, such
// as `{ kind: 'wake' }`.

import type { Machine } from '../../../protocol/core/base/machine-interface.ts'
import { type Alarm, REAL_TIME, type Time } from './clock.ts'

/** The input that a machine receives when the time that it has requested has come. */
type Wake = { readonly kind: 'wake' }

export class MachineRunner<Input, Effect> {
  readonly #machine: Machine<Input | Wake, Effect>
  readonly #perform: (effect: Effect) => void
  readonly #time: Time
  readonly #inputs: (Input | Wake)[] = []
  #isRunning = false
  #isStopped = false
  #alarm: Alarm | undefined

  constructor(
    machine: Machine<Input | Wake, Effect>,
    perform: (effect: Effect) => void,
    time: Time = REAL_TIME,
  ) {
    this.#machine = machine
    this.#perform = perform
    this.#time = time
  }

  /**
   * Feeds an input to the machine and performs its effects synchronously. An input that an effect
   * dispatches is queued and handled afterwards.
   */
  dispatch(input: Input | Wake): void {
    if (this.#isStopped) {
      return
    }

    this.#inputs.push(input)

    // An effect has dispatched this input. The loop further up the stack will reach it.
    if (this.#isRunning) {
      return
    }

    this.#isRunning = true

    try {
      for (let next = this.#inputs.shift(); next !== undefined; next = this.#inputs.shift()) {
        for (const effect of this.#machine.receive(next, this.#time.nowMs())) {
          this.#perform(effect)
        }
      }
    } finally {
      this.#isRunning = false
      this.#setAlarm()
    }
  }

  /** Ignores all further inputs. */
  stop(): void {
    this.#isStopped = true
    this.#alarm?.cancel()
    this.#alarm = undefined
  }

  /**
   * Makes sure that an alarm fires no later than the machine's `wakeAtMs`. Many machines postpone
   * that time with every input, and replacing the timer each time would be wasteful. So an alarm
   * that is too early stays in place, and `#wake` sets another when it fires.
   */
  #setAlarm(): void {
    const atMs = this.#isStopped ? undefined : this.#machine.wakeAtMs
    const isEarlyEnough =
      atMs !== undefined && this.#alarm !== undefined && this.#alarm.atMs <= atMs
    if (isEarlyEnough) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = atMs === undefined ? undefined : this.#time.setAlarm(atMs, () => this.#wake())
  }

  #wake(): void {
    const hadAlarm = this.#alarm !== undefined
    this.#alarm = undefined

    // The machine may have postponed its wake-up since the alarm was set.
    const atMs = this.#machine.wakeAtMs
    const isPostponed = hadAlarm && atMs !== undefined && atMs > this.#time.nowMs()
    if (isPostponed) {
      this.#setAlarm()
    } else {
      this.dispatch({ kind: 'wake' })
    }
  }
}

/**
 * Returns a function that schedules `callback` in a microtask. Several calls before that microtask
 * result in one call of `callback`.
 */
export function oncePerMicrotask(callback: () => void): () => void {
  let isScheduled = false
  return () => {
    if (isScheduled) {
      return
    }

    isScheduled = true
    queueMicrotask(() => {
      isScheduled = false
      callback()
    })
  }
}
