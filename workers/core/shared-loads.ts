// A cache of values that are expensive to load, shared by all requests of an isolate, including those that arrive during the load.

import { Unavailable } from './refusal.ts'
import { sleep } from './sleep.ts'

/** Maximum time that a request waits for a value that another request is loading. It polls every `LOAD_CHECK_MS`. */
const LOAD_MS_MAX = 10_000
const LOAD_CHECK_MS = 20

export interface Loaded<T> {
  /** The time at which the value was read from its source. It can be in the past if the value came from another cache. */
  readonly atMs: number
  readonly value: T
}

interface Entry<T> {
  atMs: number
  /** Undefined while the value loads. */
  outcome?: { readonly value: T } | { readonly error: unknown }
}

export class SharedLoads<T> {
  readonly #entries = new Map<string, Entry<T>>()
  readonly #source: string
  readonly #sizeMax: number

  /** `source` names the origin of the values in error messages. When the cache exceeds `sizeMax` values, the oldest is evicted. */
  constructor(source: string, sizeMax: number) {
    this.#source = source
    this.#sizeMax = sizeMax
  }

  /** Returns a recent result of `load`. Failures are cached too, so that a failing source is not called more often than a healthy one. */
  async get(key: string, maxAgeMs: number, load: () => Promise<Loaded<T>>): Promise<T> {
    const entries = this.#entries
    let entry = entries.get(key)
    if (entry === undefined || Math.abs(Date.now() - entry.atMs) >= maxAgeMs) {
      entry = { atMs: Date.now() }
      entries.delete(key)
      entries.set(key, entry)
      for (const oldest of entries.keys()) if (entries.size > this.#sizeMax) entries.delete(oldest)
      try {
        const { atMs, value } = await load()
        Object.assign(entry, { atMs, outcome: { value } })
      } catch (error) {
        entry.outcome = { error }
      }
    }
    // Requests cannot share a promise, because the runtime ties it to the request that created it.
    for (let waitedMs = 0; entry.outcome === undefined; waitedMs += LOAD_CHECK_MS) {
      if (waitedMs >= LOAD_MS_MAX) throw new Unavailable(`${this.#source} did not answer in time`, maxAgeMs)
      await sleep(LOAD_CHECK_MS)
    }
    if ('error' in entry.outcome) throw entry.outcome.error
    return entry.outcome.value
  }

  delete(key: string): void {
    this.#entries.delete(key)
  }
}
