// Runs machines in a page: gives them inputs one after another, performs their effects, and wakes them when they ask. Also the clock and
// the alarms for that.

import type { Machine } from '../../protocol/core/machine-interface.ts'

export interface Alarm {
  readonly atMs: number
  cancel(): void
}

/** Simulations have their own. */
export interface Time {
  readonly nowMs: () => number
  /** Calls `ring` once, at that time or soon after, and never before it has returned. */
  readonly setAlarm: (atMs: number, ring: () => void) => Alarm
}

export class MachineRunner<Input, Effect> {
  readonly #machine: Machine<Input | { readonly kind: 'wake' }, Effect>
  readonly #perform: (effect: Effect) => void
  readonly #time: Time
  readonly #inputs: (Input | { readonly kind: 'wake' })[] = []
  #isRunning = false
  #isStopped = false
  #alarm: Alarm | undefined

  constructor(
    machine: Machine<Input | { readonly kind: 'wake' }, Effect>,
    perform: (effect: Effect) => void,
    time: Time = REAL_TIME,
  ) {
    this.#machine = machine
    this.#perform = perform
    this.#time = time
  }

  /** Performs the effects before it returns. If an effect leads back here, the input is handled after that effect. */
  give(input: Input | { readonly kind: 'wake' }): void {
    if (this.#isStopped) return
    this.#inputs.push(input)
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      for (let next = this.#inputs.shift(); next !== undefined; next = this.#inputs.shift()) {
        for (const effect of this.#machine.receive(next, this.#time.nowMs())) this.#perform(effect)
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

  /** Keeps an alarm that is too early. Otherwise each of a thousand frames would set another one. */
  #setAlarm(): void {
    const atMs = this.#isStopped ? undefined : this.#machine.wakeAtMs
    if (this.#alarm !== undefined && atMs !== undefined && this.#alarm.atMs <= atMs) return
    this.#alarm?.cancel()
    this.#alarm = atMs === undefined ? undefined : this.#time.setAlarm(atMs, () => this.#wake())
  }

  #wake(): void {
    const rung = this.#alarm
    this.#alarm = undefined
    const atMs = this.#machine.wakeAtMs
    if (rung !== undefined && atMs !== undefined && atMs > this.#time.nowMs()) return this.#setAlarm()
    this.give({ kind: 'wake' })
  }
}

/** Returns a function that calls `end` once after the present turn of the page, however often it is called in that turn. */
export function oncePerMicrotask(end: () => void): () => void {
  let isComing = false
  return () => {
    if (isComing) return
    isComing = true
    queueMicrotask(() => {
      isComing = false
      end()
    })
  }
}

let aheadMs = 0
let lastMs = 0

/** The clock on the wall, except that it never goes back. Otherwise a device that is set back an hour would wait that long. */
export function nowMs(): number {
  const wallMs = Date.now() + aheadMs
  if (wallMs < lastMs) aheadMs += lastMs - wallMs
  lastMs = Math.max(lastMs, wallMs)
  return lastMs
}

/** The longest time that a timer can wait. */
const TIMER_MAX_MS = 2 ** 31 - 1

interface PendingAlarm extends Alarm {
  readonly ring: () => void
}

const pending = new Set<PendingAlarm>()
let isWatching = false

/** Rings in hidden pages too. */
export function setAlarm(atMs: number, ring: () => void): Alarm {
  const cancel = () => {
    clearTimeout(timer)
    pending.delete(alarm)
  }
  const alarm = { atMs, cancel, ring }
  const timer = setTimeout(() => fire(alarm), Math.min(Math.max(0, atMs - nowMs()), TIMER_MAX_MS))
  pending.add(alarm)
  if (typeof document !== 'undefined') {
    if (!isWatching) document.addEventListener('visibilitychange', tickIfHidden)
    isWatching = true
    tickIfHidden()
  }
  return alarm
}

function fire(alarm: PendingAlarm): void {
  alarm.cancel()
  alarm.ring()
}

/** Browsers slow the timers of a hidden page, so something else must ring the alarms. Without that code, timers do what they can. */
function tickIfHidden(): void {
  if (document.hidden)
    import('./hidden-page.ts').then(
      ({ tickWhileHidden }) => tickWhileHidden(ringDue),
      () => {},
    )
}

/** Returns false if no alarm is left. */
function ringDue(): boolean {
  for (const alarm of [...pending]) if (alarm.atMs <= nowMs() && pending.has(alarm)) fire(alarm)
  return pending.size > 0
}

export const REAL_TIME: Time = { nowMs, setAlarm }
