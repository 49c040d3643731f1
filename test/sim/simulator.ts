// Virtual time, implemented as a queue of scheduled events. The same seed gives the same events in
// the same order, which tests verify by comparing trace hashes.

import { fnv1a, Random } from './random.ts'

/** An arbitrary start time. Its value does not matter, because machines only compare times. */
export const START_TIME_MS = 1_800_000_000_000

export interface ScheduledEvent {
  readonly atMs: number
  cancel(): void
}

interface QueuedEvent extends ScheduledEvent {
  /** Events with the same time run in the order in which they were scheduled. */
  readonly seq: number
  run: (() => void) | undefined
}

export class World {
  readonly seed: number | string
  readonly #random: Random
  readonly #heap: QueuedEvent[] = []
  #nowMs = START_TIME_MS
  #seq = 0
  #hash = 0x811c9dc5
  #ran = 0

  constructor(seed: number | string) {
    this.seed = seed
    this.#random = new Random(seed)
  }

  get nowMs(): number {
    return this.#nowMs
  }

  get passedMs(): number {
    return this.#nowMs - START_TIME_MS
  }

  /** The hash of all events that were traced so far. */
  get hash(): string {
    return this.#hash.toString(16).padStart(8, '0')
  }

  /** The number of events that have run. */
  get ran(): number {
    return this.#ran
  }

  random(name: string): Random {
    return this.#random.fork(name)
  }

  /** Adds an observable event to the hash. */
  trace(who: string, what: string): void {
    this.#hash = fnv1a(`${this.passedMs.toFixed(3)} ${who} ${what}\n`, this.#hash)
  }

  /**
   * Schedules an event. If the time is in the past, the event runs now, after those that are
   * already due.
   */
  at(atMs: number, run: () => void): ScheduledEvent {
    const event: QueuedEvent = {
      atMs: Math.max(atMs, this.#nowMs),
      seq: this.#seq++,
      run,
      cancel: () => {
        event.run = undefined
      },
    }

    this.#push(event)
    return event
  }

  after(ms: number, run: () => void): ScheduledEvent {
    return this.at(this.#nowMs + ms, run)
  }

  runs(ms: number): void {
    const untilMs = this.#nowMs + ms
    while (this.step(untilMs)) {}
  }

  /** Runs the next event. If none is due by `untilMs`, advances to that time and returns false. */
  step(untilMs: number): boolean {
    while (true) {
      const next = this.#heap[0]
      if (next === undefined || next.atMs > untilMs) {
        break
      }

      this.#pop()

      // A cancelled event has nothing to run.
      if (next.run !== undefined) {
        this.#nowMs = next.atMs
        this.#ran++
        next.run()
        return true
      }
    }

    this.#nowMs = untilMs
    return false
  }

  /** Like `runs`, but waits after each event for the promises that it started. */
  async runsWithPromises(ms: number, wait = flushPromises): Promise<void> {
    const untilMs = this.#nowMs + ms
    while (this.step(untilMs)) {
      await wait()
    }
  }

  /** Runs until the condition is true, and returns how long that took. Throws after `withinMs`. */
  runsUntil(what: string, condition: () => boolean, withinMs: number, everyMs = 100): number {
    const sinceMs = this.#nowMs
    while (!condition()) {
      if (this.#nowMs - sinceMs >= withinMs) {
        throw new Error(
          `seed ${this.seed}: the condition "${what}" did not hold within ${withinMs} ms`,
        )
      }

      this.runs(everyMs)
    }

    return this.#nowMs - sinceMs
  }

  // ---- the binary heap of events, with the earliest at its root ---------------------------------

  #push(event: QueuedEvent): void {
    const heap = this.#heap
    let index = heap.push(event) - 1
    while (index > 0) {
      const parent = (index - 1) >>> 1
      if (!runsBefore(event, heap[parent] as QueuedEvent)) {
        break
      }

      heap[index] = heap[parent] as QueuedEvent
      index = parent
    }

    heap[index] = event
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop()
    if (last === undefined || heap.length === 0) {
      return
    }

    let index = 0
    while (true) {
      const left = 2 * index + 1
      const right = left + 1
      if (left >= heap.length) {
        break
      }

      const isRightEarlier =
        right < heap.length && runsBefore(heap[right] as QueuedEvent, heap[left] as QueuedEvent)
      const child = isRightEarlier ? right : left
      if (!runsBefore(heap[child] as QueuedEvent, last)) {
        break
      }

      heap[index] = heap[child] as QueuedEvent
      index = child
    }

    heap[index] = last
  }
}

/** Resolves once all promises that are not waiting for I/O have settled. */
export function flushPromises(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

function runsBefore(a: QueuedEvent, b: QueuedEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.seq < b.seq)
}
