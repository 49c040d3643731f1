// The messages that a subscriber has seen, and recent bodies for its neighbours. Times are on the edge's clock.
//
// An id is kept until a copy would be stale. After that, only the time of each speaker's newest forgotten message remains, and
// everything up to that time counts as seen. So a clock that jumps ahead and is then corrected cannot cause a second delivery.

import { sessionOf, type TopicMessage, timeOf } from '../message.ts'
import { AGE_MAX_MS, AHEAD_MAX_MS, CATCH_UP_IDS_MAX } from './limits.ts'

/** Speakers with such a time. Above this, those that have been silent longest share one. */
const SESSIONS_MAX = 10_000

export class MessageStore {
  readonly #seen = new Set<string>()
  /** By session, the one that was updated longest ago first. */
  readonly #forgottenUpToMs = new Map<string, number>()
  #othersForgottenUpToMs: number | undefined
  readonly #bodies = new Map<string, TopicMessage>()
  readonly #bytesMax: number
  #bytes = 0
  #sweptAtMs = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  has(id: string): boolean {
    if (this.#seen.has(id)) return true
    const upToMs = this.#forgottenUpToMs.get(sessionOf(id)) ?? this.#othersForgottenUpToMs
    return upToMs !== undefined && timeOf(id, upToMs) <= upToMs
  }

  get(id: string): TopicMessage | undefined {
    return this.#bodies.get(id)
  }

  see(id: string, edgeMs: number): void {
    this.#seen.add(id)
    if (Math.abs(edgeMs - this.#sweptAtMs) < AHEAD_MAX_MS) return
    this.#sweptAtMs = edgeMs
    for (const seen of this.#seen) {
      const timeMs = timeOf(seen, edgeMs)
      if (edgeMs - timeMs > AGE_MAX_MS) this.#forget(seen, timeMs)
    }
  }

  /** Returns false if the body is kept already. */
  keep(message: TopicMessage): boolean {
    if (this.#bodies.has(message.id)) return false
    this.#bodies.set(message.id, message)
    this.#bytes += message.bytes.length
    while (this.#bytes > this.#bytesMax) this.#deleteBody(this.#bodies.keys().next().value as string)
    return true
  }

  recentIds(): string[] {
    return [...this.#bodies.keys()].slice(-CATCH_UP_IDS_MAX)
  }

  #forget(id: string, timeMs: number): void {
    this.#seen.delete(id)
    this.#deleteBody(id)
    const forgotten = this.#forgottenUpToMs
    const session = sessionOf(id)
    const upToMs = Math.max(timeMs, forgotten.get(session) ?? timeMs)
    forgotten.delete(session)
    forgotten.set(session, upToMs)
    for (const [oldest, oldestMs] of forgotten) {
      if (forgotten.size <= SESSIONS_MAX) break
      forgotten.delete(oldest)
      this.#othersForgottenUpToMs = Math.max(oldestMs, this.#othersForgottenUpToMs ?? oldestMs)
    }
  }

  #deleteBody(id: string): void {
    this.#bytes -= this.#bodies.get(id)?.bytes.length ?? 0
    this.#bodies.delete(id)
  }
}
