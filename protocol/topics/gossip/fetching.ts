// Fetches missing messages and publisher keys from a subscriber's neighbours and its relay.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import { NEVER } from '../../core/base/units.ts'
import { idFrames } from '../frames.ts'
import { costOf, PUBLISHER_KEYS_MAX, REPLAY_MS } from '../limits.ts'
import { ID_BYTES, type PublisherKey, type TopicMessage } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import { type Emit, RELAY } from './types.ts'

/**
 * Limits how many messages from one source may wait for their publisher's key, and for how long.
 * Excess messages are dropped, and the subscriber emits `missed` unless it receives another copy.
 */
const HELD = { costMax: 2_000, ms: REPLAY_MS, retryMs: 5_000 } as const

interface Wanted {
  /**
   * Neighbours that have announced the message or key, and from which we have not requested it yet.
   */
  readonly sources: string[]
  requestAtMs: number
}

/**
 * Tracks the messages and publisher keys that neighbours have announced and we still lack. It
 * requests each from one neighbour at a time, and reports which neighbours deliver what they
 * announced.
 */
export class Wants {
  wakeAtMs = NEVER
  readonly #settings: GossipSettings
  readonly #emit: Emit
  readonly #wanted = new Map<string, Wanted>()
  /**
   * The deadline of each open request, keyed by id and neighbour. The entries are ordered by
   * deadline.
   */
  readonly #deadlines = new Map<string, number>()

  constructor(settings: GossipSettings, emit: Emit) {
    this.#settings = settings
    this.#emit = emit
  }

  /**
   * `requestAtMs` delays the request, so that a working relay has time to deliver the message
   * first.
   */
  announced(id: string, source: string, requestAtMs: number): void {
    const wanted = this.#wanted.get(id) ?? { sources: [], requestAtMs }
    this.#wanted.set(id, wanted)

    if (!wanted.sources.includes(source)) {
      wanted.sources.push(source)
    }

    this.wakeAtMs = Math.min(this.wakeAtMs, wanted.requestAtMs)
  }

  request(neighbour: string, ids: readonly string[], nowMs: number): void {
    for (const id of ids) {
      if (!this.#deadlines.has(`${id} ${neighbour}`)) {
        this.#deadlines.set(`${id} ${neighbour}`, nowMs + this.#settings.promiseMs)
      }
    }

    this.wakeAtMs = Math.min(this.wakeAtMs, nowMs + this.#settings.promiseMs)
    const isSession = (id: string) => id.length < 2 * ID_BYTES
    const publisherKeys = ids
      .filter(isSession)
      .map((session) => ({ kind: 'wantPublisherKey', session }) as const)
    const messages = idFrames(
      'want',
      ids.filter((id) => !isSession(id)),
    )
    this.#emit({ kind: 'send', to: neighbour, frames: [...publisherKeys, ...messages] })
  }

  /**
   * Records that a neighbour has sent a message or key. Returns true if we had requested it from
   * that neighbour.
   */
  answered(id: string, neighbour: string): boolean {
    if (this.#deadlines.size === 0 || !this.#deadlines.delete(`${id} ${neighbour}`)) {
      return false
    }

    this.#emit({ kind: 'conduct', neighbour, conduct: 'delivered' })
    return true
  }

  found(id: string): void {
    this.#wanted.delete(id)
  }

  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) {
      return
    }

    this.wakeAtMs = NEVER

    const requests = new Map<string, string[]>()
    for (const [id, wanted] of this.#wanted) {
      if (wanted.requestAtMs <= nowMs) {
        const source = wanted.sources.shift()
        if (source === undefined) {
          this.#wanted.delete(id)
        } else {
          requests.get(source)?.push(id) ?? requests.set(source, [id])
        }

        wanted.requestAtMs = nowMs + this.#settings.wantMs
      }

      this.wakeAtMs = Math.min(this.wakeAtMs, wanted.requestAtMs)
    }

    for (const [neighbour, ids] of requests) {
      this.request(neighbour, ids, nowMs)
    }

    for (const [key, dueAtMs] of this.#deadlines) {
      if (dueAtMs > nowMs) {
        this.wakeAtMs = Math.min(this.wakeAtMs, dueAtMs)
        break
      }

      this.#deadlines.delete(key)
      this.#emit({
        kind: 'conduct',
        neighbour: key.slice(key.indexOf(' ') + 1),
        conduct: 'undelivered',
      })
    }
  }
}

export interface Arrival {
  readonly from: string
  readonly message: TopicMessage
  readonly isUnrelayed: boolean
}

interface Held {
  readonly arrivals: Arrival[]
  readonly sinceMs: number
  /** When we last requested the key from the relay, or received it from the relay. */
  requestedAtMs?: number
}

/**
 * Caches a topic's verified publisher keys, and holds messages whose key has not arrived yet. A
 * key is larger than a typical message, so it is not sent with each one. Instead, we request it
 * from whoever sent us a message with an unknown key.
 */
export class PublisherKeys {
  readonly #wants: Wants
  readonly #emit: Emit
  readonly #known = new BoundedMap<string, PublisherKey>(PUBLISHER_KEYS_MAX)
  /**
   * The messages that are waiting for a publisher key, grouped by the key's session id, oldest
   * first.
   */
  readonly #held = new Map<string, Held>()
  readonly #heldCost = new Map<string, number>()

  constructor(wants: Wants, emit: Emit) {
    this.#wants = wants
    this.#emit = emit
  }

  get(session: string): PublisherKey | undefined {
    return this.#known.get(session)
  }

  /** Returns true if a message from this source is waiting for the key. */
  isAwaited(session: string, source: string): boolean {
    return this.#held.get(session)?.arrivals.some(({ from }) => from === source) ?? false
  }

  /** Only the relay may replace a known key, which it does when it adds the edge's endorsement. */
  received(from: string, publisherKey: PublisherKey, nowMs: number): void {
    const known = this.#known.get(publisherKey.session)
    if (known !== undefined && (from !== RELAY || equalBytes(known.bytes, publisherKey.bytes))) {
      return
    }

    if (from === RELAY) {
      this.#heldFor(publisherKey.session, nowMs).requestedAtMs = nowMs
    }

    this.#emit({ kind: 'check', from, publisherKey })
  }

  add(publisherKey: PublisherKey): void {
    this.#known.set(publisherKey.session, publisherKey)
    this.#wants.found(publisherKey.session)

    for (const arrival of this.#release(publisherKey.session)) {
      this.#emit({ kind: 'check', publisherKey, ...arrival })
    }
  }

  /** Forgets all other keys, so that they are fetched and verified again. */
  keepOnly(sessions: ReadonlySet<string>): void {
    for (const session of [...this.#known.keys()]) {
      if (!sessions.has(session)) {
        this.#known.delete(session)
      }
    }
  }

  /** Asks the host to verify the message, either now or as soon as its publisher key is known. */
  check(arrival: Arrival, nowMs: number): void {
    const { from, message } = arrival
    const { session } = message
    const publisherKey = this.#known.get(session)
    if (publisherKey !== undefined) {
      return this.#emit({ kind: 'check', publisherKey, ...arrival })
    }

    const held = this.#heldFor(session, nowMs)
    const cost = (this.#heldCost.get(from) ?? 0) + costOf(message)
    if (cost > HELD.costMax) {
      return this.#emit({ kind: 'drop', reason: 'too-much-held' })
    }

    this.#heldCost.set(from, cost)
    held.arrivals.push(arrival)

    if (from !== RELAY) {
      return this.#wants.announced(session, from, nowMs)
    }

    if (held.requestedAtMs !== undefined && nowMs < held.requestedAtMs + HELD.retryMs) {
      return
    }

    held.requestedAtMs = nowMs
    this.#emit({ kind: 'send', to: from, frames: [{ kind: 'wantPublisherKey', session }] })
  }

  /** Repeats pending key requests, which were lost with the previous socket. */
  repeatRelayRequests(): void {
    for (const [session, { requestedAtMs }] of this.#held) {
      if (requestedAtMs !== undefined) {
        this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'wantPublisherKey', session }] })
      }
    }
  }

  #heldFor(session: string, nowMs: number): Held {
    for (const [oldest, { sinceMs }] of this.#held) {
      if (nowMs - sinceMs < HELD.ms) {
        break
      }

      this.#release(oldest)
    }

    const held = this.#held.get(session) ?? { arrivals: [], sinceMs: nowMs }
    this.#held.set(session, held)
    return held
  }

  #release(session: string): readonly Arrival[] {
    const { arrivals = [] } = this.#held.get(session) ?? {}
    this.#held.delete(session)

    for (const { from, message } of arrivals) {
      const cost = (this.#heldCost.get(from) ?? 0) - costOf(message)
      if (cost < 0.5) {
        this.#heldCost.delete(from)
      } else {
        this.#heldCost.set(from, cost)
      }
    }

    return arrivals
  }
}
