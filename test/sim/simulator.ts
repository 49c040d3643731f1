// Virtual time, implemented as a queue of scheduled events. The same seed gives the same events in
// the same order, which tests verify by comparing trace hashes.

import { fnv1a, Random } from './random.ts'

/** An arbitrary start time. Its value does not matter, because machines only compare times. */
export const START_TIME_MS = 1_800_000_000_000

export interface ScheduledEvent {
  readonly atMs: number
  cancel(): void
}

interface Event extends ScheduledEvent {
  /** Events with the same time run in the order in which they were scheduled. */
  readonly seq: number
  run: (() => void) | undefined
}

export class World {
  readonly seed: number | string
  readonly #random: Random
  readonly #heap: Event[] = []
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
    const event: Event = {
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
    for (
      let next = this.#heap[0];
      next !== undefined && next.atMs <= untilMs;
      next = this.#heap[0]
    ) {
      this.#pop()

      if (next.run === undefined) {
        continue
      }

      this.#nowMs = next.atMs
      this.#ran++
      next.run()

      return true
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

  #push(event: Event): void {
    const heap = this.#heap
    let at = heap.push(event) - 1
    while (at > 0) {
      const parent = (at - 1) >>> 1
      if (!before(event, heap[parent] as Event)) {
        break
      }

      heap[at] = heap[parent] as Event
      at = parent
    }

    heap[at] = event
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop()
    if (last === undefined || heap.length === 0) {
      return
    }

    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) {
        break
      }

      if (child + 1 < heap.length && before(heap[child + 1] as Event, heap[child] as Event)) {
        child++
      }

      if (!before(heap[child] as Event, last)) {
        break
      }

      heap[at] = heap[child] as Event
      at = child
    }

    heap[at] = last
  }
}

/** Resolves once all promises that are not waiting for I/O have settled. */
export function flushPromises(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

function before(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.seq < b.seq)
}
