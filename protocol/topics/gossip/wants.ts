import { idFrames } from '../frames.ts'
import { ID_BYTES } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import { type Emit, NEVER } from './types.ts'

interface Wanted {
  /** Neighbours that have announced the item and have not been asked yet. */
  readonly sources: string[]
  askAtMs: number
}

/**
 * Tracks the messages and publisher keys that neighbours have announced and we still lack. It requests each
 * from one neighbour at a time, and reports which neighbours deliver what they announced.
 */
export class Wants {
  wakeAtMs = NEVER
  readonly #settings: GossipSettings
  readonly #emit: Emit
  readonly #wanted = new Map<string, Wanted>()
  /** The deadline of each open request, keyed by id and neighbour. Earliest deadline first. */
  readonly #promises = new Map<string, number>()

  constructor(settings: GossipSettings, emit: Emit) {
    this.#settings = settings
    this.#emit = emit
  }

  /** `askAtMs` delays the request, so that a working relay has time to deliver the message first. */
  announced(id: string, source: string, askAtMs: number): void {
    const wanted = this.#wanted.get(id) ?? { sources: [], askAtMs }
    this.#wanted.set(id, wanted)
    if (!wanted.sources.includes(source)) wanted.sources.push(source)
    this.wakeAtMs = Math.min(this.wakeAtMs, wanted.askAtMs)
  }

  ask(neighbour: string, ids: readonly string[], nowMs: number): void {
    for (const id of ids)
      if (!this.#promises.has(`${id} ${neighbour}`))
        this.#promises.set(`${id} ${neighbour}`, nowMs + this.#settings.promiseMs)
    this.wakeAtMs = Math.min(this.wakeAtMs, nowMs + this.#settings.promiseMs)
    const isSession = (id: string) => id.length < 2 * ID_BYTES
    const publisherKeys = ids.filter(isSession).map((session) => ({ kind: 'wantPublisherKey', session }) as const)
    const messages = idFrames(
      'want',
      ids.filter((id) => !isSession(id)),
    )
    this.#emit({ kind: 'send', to: neighbour, frames: [...publisherKeys, ...messages] })
  }

  /** Returns true if we had requested the item from this neighbour. */
  answered(id: string, neighbour: string): boolean {
    if (this.#promises.size === 0 || !this.#promises.delete(`${id} ${neighbour}`)) return false
    this.#emit({ kind: 'conduct', neighbour, conduct: 'kept' })
    return true
  }

  found(id: string): void {
    this.#wanted.delete(id)
  }

  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) return
    this.wakeAtMs = NEVER
    const asked = new Map<string, string[]>()
    for (const [id, wanted] of this.#wanted) {
      if (wanted.askAtMs <= nowMs) {
        const source = wanted.sources.shift()
        if (source === undefined) this.#wanted.delete(id)
        else asked.get(source)?.push(id) ?? asked.set(source, [id])
        wanted.askAtMs = nowMs + this.#settings.wantMs
      }
      this.wakeAtMs = Math.min(this.wakeAtMs, wanted.askAtMs)
    }
    for (const [neighbour, ids] of asked) this.ask(neighbour, ids, nowMs)
    for (const [key, dueAtMs] of this.#promises) {
      if (dueAtMs > nowMs) {
        this.wakeAtMs = Math.min(this.wakeAtMs, dueAtMs)
        break
      }
      this.#promises.delete(key)
      this.#emit({ kind: 'conduct', neighbour: key.slice(key.indexOf(' ') + 1), conduct: 'broken' })
    }
  }
}
