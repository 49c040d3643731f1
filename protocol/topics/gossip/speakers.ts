// Fetches what a subscriber lacks from its neighbours and its relay: announced messages, and the keys of publishers.

import { PUBLISHER_KEYS_MAX } from '../limits.ts'
import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import { costOf } from '../limits.ts'
import { type PublisherKey, type TopicMessage } from '../message.ts'
import { HELD } from './limits.ts'
import { type Emit, RELAY } from './types.ts'
import type { Wants } from './wants.ts'

export interface Arrival {
  readonly from: string
  readonly message: TopicMessage
  readonly isUnrelayed: boolean
}

interface Held {
  readonly arrivals: Arrival[]
  readonly sinceMs: number
  /** When we last requested the key from the relay, or received it from the relay. */
  askedAtMs?: number
}

/**
 * Caches a topic's verified publisher keys, and holds messages whose key has not arrived yet. A signed key
 * takes 5.3 kB, so it is not sent with each message. Instead, we request it from whoever sent us a message
 * with an unknown key.
 */
export class PublisherKeys {
  readonly #wants: Wants
  readonly #emit: Emit
  readonly #known = new BoundedMap<string, PublisherKey>(PUBLISHER_KEYS_MAX)
  /** Keyed by session, oldest first. */
  readonly #held = new Map<string, Held>()
  readonly #heldCost = new Map<string, number>()

  constructor(wants: Wants, emit: Emit) {
    this.#wants = wants
    this.#emit = emit
  }

  get(session: string): PublisherKey | undefined {
    return this.#known.get(session)
  }

  /** Only the relay may replace a known key, which it does when it adds the edge's endorsement. */
  received(from: string, publisherKey: PublisherKey, nowMs: number): void {
    const known = this.#known.get(publisherKey.session)
    if (known !== undefined && (from !== RELAY || equalBytes(known.bytes, publisherKey.bytes))) return
    if (from === RELAY) this.#heldFor(publisherKey.session, nowMs).askedAtMs = nowMs
    this.#emit({ kind: 'check', from, publisherKey })
  }

  add(publisherKey: PublisherKey): void {
    this.#known.set(publisherKey.session, publisherKey)
    this.#wants.found(publisherKey.session)
    for (const arrival of this.#release(publisherKey.session)) this.#emit({ kind: 'check', publisherKey, ...arrival })
  }

  /** Asks the host to verify the message, either now or as soon as its publisher key is known. */
  check(arrival: Arrival, nowMs: number): void {
    const { from, message } = arrival
    const { session } = message
    const publisherKey = this.#known.get(session)
    if (publisherKey !== undefined) return this.#emit({ kind: 'check', publisherKey, ...arrival })
    const held = this.#heldFor(session, nowMs)
    const cost = (this.#heldCost.get(from) ?? 0) + costOf(message)
    if (cost > HELD.costMax) return this.#emit({ kind: 'drop', reason: 'too-much-held' })
    this.#heldCost.set(from, cost)
    held.arrivals.push(arrival)
    if (from !== RELAY) return this.#wants.announced(session, from, nowMs)
    if (held.askedAtMs !== undefined && nowMs < held.askedAtMs + HELD.askAgainMs) return
    held.askedAtMs = nowMs
    this.#emit({ kind: 'send', to: from, frames: [{ kind: 'wantPublisherKey', session }] })
  }

  /** Repeats pending key requests, which were lost with the previous socket. */
  askRelayAgain(): void {
    for (const [session, { askedAtMs }] of this.#held)
      if (askedAtMs !== undefined)
        this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'wantPublisherKey', session }] })
  }

  #heldFor(session: string, nowMs: number): Held {
    for (const [oldest, { sinceMs }] of this.#held) {
      if (nowMs - sinceMs < HELD.ms) break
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
      if (cost < 0.5) this.#heldCost.delete(from)
      else this.#heldCost.set(from, cost)
    }
    return arrivals
  }
}
