// Caches a topic's verified publisher keys, and holds messages whose key has not arrived yet. A key
// is larger than a typical message, so it is not sent with each one. Instead, we request it from
// whoever sent us a message with an unknown key.
//
// A key is identified by its *session*, which each message names. A message's *source* is either
// the relay (the Durable Object that distributes the topic) or a neighbour (a subscriber to which
// we have a direct link).
//
// Signatures are checked outside the state machine: we emit `checkKey` or `checkMessage`, and a key
// that turns out to be valid comes back through `addVerified`.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import { messageCost, PUBLISHER_KEYS_MAX, REPLAY_MS } from '../limits.ts'
import type { PublisherKey, TopicMessage } from '../message.ts'
import { type Emit, RELAY } from './types.ts'
import type { Wants } from './wants.ts'

/**
 * Limits the messages from one source that wait for a key. Each costs 1 per KiB, and at least 1.
 * Excess messages are dropped, and the subscriber emits `missed` unless it receives another copy.
 */
const WAITING_COST_MAX = 2_000
/** How long messages may wait for their key. */
const WAITING_MS_MAX = REPLAY_MS
/** The minimum interval between two requests to the relay for the same key. */
const REQUEST_AGAIN_MS = 5_000

/** A message that has not been verified yet. */
export interface Arrival {
  readonly from: string
  readonly message: TopicMessage
  /** True if the relay might not distribute the message, so that we should forward it. */
  readonly isUnrelayed: boolean
}

interface WaitingMessages {
  readonly arrivals: Arrival[]
  readonly sinceMs: number
  /**
   * Set once we expect the key from the relay: we have asked for it, or it has arrived and is being
   * verified. We do not ask again before this time.
   */
  askRelayAgainAtMs?: number
}

export class PublisherKeys {
  /** Fetches from the neighbours what they have announced and we lack. */
  readonly #wants: Wants
  readonly #emit: Emit
  readonly #verifiedKeys = new BoundedMap<string, PublisherKey>(PUBLISHER_KEYS_MAX)
  /**
   * The messages that are waiting for a publisher key, grouped by the key's session id, oldest
   * first.
   */
  readonly #waiting = new Map<string, WaitingMessages>()
  /** For each source, the total `messageCost` of its waiting messages. */
  readonly #waitingCost = new Map<string, number>()

  constructor(wants: Wants, emit: Emit) {
    this.#wants = wants
    this.#emit = emit
  }

  get(session: string): PublisherKey | undefined {
    return this.#verifiedKeys.get(session)
  }

  /** Returns true if a message from this source is waiting for the key. */
  isAwaited(session: string, source: string): boolean {
    return this.#waiting.get(session)?.arrivals.some(({ from }) => from === source) ?? false
  }

  /**
   * Has a key verified. One that we already know is ignored, unless the relay sends a different
   * version: if tokens are required, it returns our own key with a signature that lets us publish.
   */
  receiveKey(from: string, publisherKey: PublisherKey, nowMs: number): void {
    const known = this.#verifiedKeys.get(publisherKey.session)
    if (known !== undefined) {
      const isReplacement = from === RELAY && !equalBytes(known.bytes, publisherKey.bytes)
      if (!isReplacement) {
        return
      }
    }

    // Messages that arrive while this key is being verified must not make us request it again.
    if (from === RELAY) {
      this.#discardExpired(nowMs)
      const waiting = this.#ensureWaiting(publisherKey.session, nowMs)
      waiting.askRelayAgainAtMs = nowMs + REQUEST_AGAIN_MS
    }

    this.#emit({ kind: 'checkKey', from, publisherKey })
  }

  /** Caches a verified key, and has the messages checked that were waiting for it. */
  addVerified(publisherKey: PublisherKey): void {
    this.#verifiedKeys.set(publisherKey.session, publisherKey)
    this.#wants.markFound(publisherKey.session)

    for (const arrival of this.#release(publisherKey.session)) {
      this.#emit({ kind: 'checkMessage', publisherKey, ...arrival })
    }
  }

  /** Forgets all other keys, so that they are fetched and verified again. */
  keepOnly(sessions: ReadonlySet<string>): void {
    for (const session of [...this.#verifiedKeys.keys()]) {
      if (!sessions.has(session)) {
        this.#verifiedKeys.delete(session)
      }
    }
  }

  /** Has the message verified, either now or as soon as its publisher key is known. */
  verifyOnceKeyIsKnown(arrival: Arrival, nowMs: number): void {
    const { from, message } = arrival
    const { session } = message
    const publisherKey = this.#verifiedKeys.get(session)
    if (publisherKey !== undefined) {
      return this.#emit({ kind: 'checkMessage', publisherKey, ...arrival })
    }

    this.#discardExpired(nowMs)

    const cost = (this.#waitingCost.get(from) ?? 0) + messageCost(message)
    if (cost > WAITING_COST_MAX) {
      return this.#emit({ kind: 'drop', reason: 'too-much-held' })
    }

    const waiting = this.#ensureWaiting(session, nowMs)
    this.#waitingCost.set(from, cost)
    waiting.arrivals.push(arrival)

    // A neighbour that sends a message should have its key, so this counts as announcing the key.
    if (from !== RELAY) {
      return this.#wants.recordAnnouncement(session, from, nowMs)
    }

    // The relay is asked directly, but only once per `REQUEST_AGAIN_MS`.
    if (waiting.askRelayAgainAtMs !== undefined && nowMs < waiting.askRelayAgainAtMs) {
      return
    }

    waiting.askRelayAgainAtMs = nowMs + REQUEST_AGAIN_MS
    this.#emit({ kind: 'send', to: from, frames: [{ kind: 'wantPublisherKey', session }] })
  }

  /** Asks a new socket for all keys that we still expect from the relay. */
  repeatRelayRequests(): void {
    for (const [session, { askRelayAgainAtMs }] of this.#waiting) {
      if (askRelayAgainAtMs !== undefined) {
        this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'wantPublisherKey', session }] })
      }
    }
  }

  #discardExpired(nowMs: number): void {
    for (const [oldest, { sinceMs }] of this.#waiting) {
      if (nowMs - sinceMs < WAITING_MS_MAX) {
        break
      }

      this.#release(oldest)
    }
  }

  /** Returns the session's waiting list, and creates it if necessary. */
  #ensureWaiting(session: string, nowMs: number): WaitingMessages {
    const waiting = this.#waiting.get(session) ?? { arrivals: [], sinceMs: nowMs }
    this.#waiting.set(session, waiting)
    return waiting
  }

  /**
   * Removes and returns the session's waiting messages, and refunds their cost to their sources.
   */
  #release(session: string): readonly Arrival[] {
    const { arrivals = [] } = this.#waiting.get(session) ?? {}
    this.#waiting.delete(session)

    for (const { from, message } of arrivals) {
      const cost = (this.#waitingCost.get(from) ?? 0) - messageCost(message)
      // Rounding errors can leave a tiny remainder after the last message. Each message costs at
      // least 1, so anything below 0.5 means that none is left.
      if (cost < 0.5) {
        this.#waitingCost.delete(from)
      } else {
        this.#waitingCost.set(from, cost)
      }
    }

    return arrivals
  }
}
