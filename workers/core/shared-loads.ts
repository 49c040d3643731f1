// A cache of values that are expensive to load. All requests in an isolate share it, including
// requests that arrive while a value is loading.

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { Unavailable } from './refusal.ts'

/**
 * Maximum time that a request waits for a value that another request is loading. It polls every
 * `POLL_MS`.
 */
const WAIT_MS_MAX = 10_000
const POLL_MS = 20

export interface Loaded<T> {
  /**
   * The time at which the value was read from its source. It can be in the past if the value came
   * from another cache.
   */
  readonly atMs: number
  readonly value: T
}

interface Load<T> {
  atMs: number
  /** The result of the load, or undefined while it is in progress. */
  outcome?: { readonly value: T } | { readonly error: unknown }
}

export class SharedLoads<T> {
  readonly #entries: BoundedMap<string, Load<T>>
  readonly #source: string

  /**
   * `source` names the origin of the values in error messages. When the cache exceeds `sizeMax`
   * values, the oldest is evicted.
   */
  constructor(source: string, sizeMax: number) {
    this.#source = source
    this.#entries = new BoundedMap(sizeMax)
  }

  /**
   * Returns a recent result of `load`. Failures are cached too, so that a failing source is not
   * called more often than a healthy one.
   */
  async get(key: string, maxAgeMs: number, load: () => Promise<Loaded<T>>): Promise<T> {
    const cached = this.#entries.get(key)
    const isFresh = cached !== undefined && Math.abs(Date.now() - cached.atMs) < maxAgeMs
    const entry = isFresh ? cached : await this.#load(key, load)

    // If another request is loading the value, we poll for its outcome. We cannot await its
    // promise, because the runtime ties each promise to the request that created it.
    for (let waitedMs = 0; entry.outcome === undefined; waitedMs += POLL_MS) {
      if (waitedMs >= WAIT_MS_MAX) {
        throw new Unavailable(`${this.#source} did not answer in time`, maxAgeMs)
      }

      await sleep(POLL_MS)
    }

    if ('error' in entry.outcome) {
      throw entry.outcome.error
    }

    return entry.outcome.value
  }

  delete(key: string): void {
    this.#entries.delete(key)
  }

  async #load(key: string, load: () => Promise<Loaded<T>>): Promise<Load<T>> {
    // The entry is stored before it is loaded, so that concurrent requests wait for this load.
    const entry: Load<T> = { atMs: Date.now() }
    this.#entries.set(key, entry)

    try {
      const { atMs, value } = await load()
      entry.atMs = atMs
      entry.outcome = { value }
    } catch (error) {
      entry.outcome = { error }
    }

    return entry
  }
}
