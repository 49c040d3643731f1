// Caches a topic's verified certificates, and holds messages whose certificate has not arrived yet.
// A certificate is larger than a typical message, so it is not sent with each one. Instead, we
// request it from whoever sent us a message with an unknown certificate: the relay or a neighbour.
//
// Signatures are checked outside the state machine: we emit `checkCertificate` or `checkMessage`,
// and a certificate that turns out to be valid comes back through `addVerified`.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { equalBytes } from '../../../core/base/formats/bytes.ts'
import { CERTIFICATES_MAX, messageCost, REPLAY_MS } from '../limits.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import { type Emit, RELAY } from './types.ts'
import type { Wants } from './wants.ts'

/**
 * Limits the messages from one source that wait for a certificate. Each costs 1 per KiB, and at
 * least 1. Excess messages are dropped, and the subscriber emits `missed` unless it receives
 * another copy.
 */
const WAITING_COST_MAX = 2_000
/** How long messages may wait for their certificate. */
const WAITING_MS_MAX = REPLAY_MS
/** The minimum interval between two requests to the relay for the same certificate. */
const REQUEST_AGAIN_MS = 5_000

/** A message that has not been verified yet. */
export interface UnverifiedMessage {
  readonly from: string
  readonly message: TopicMessage
  /** True if the relay might not distribute the message, so that we should forward it. */
  readonly isFlooded: boolean
}

interface WaitingMessages {
  readonly arrivals: UnverifiedMessage[]
  readonly sinceMs: number
  /**
   * Set once we expect the certificate from the relay: we have asked for it, or it has arrived and
   * is being verified. We do not ask again before this time.
   */
  askRelayAgainAtMs?: number
}

export class Certificates {
  /** Fetches from the neighbours what they have announced and we lack. */
  readonly #wants: Wants
  readonly #emit: Emit
  readonly #verified = new BoundedMap<string, Certificate>(CERTIFICATES_MAX)
  /** The messages that are waiting for a certificate, by that certificate's id, oldest first. */
  readonly #waiting = new Map<string, WaitingMessages>()
  /** For each source, the total `messageCost` of its waiting messages. */
  readonly #waitingCost = new Map<string, number>()

  constructor(wants: Wants, emit: Emit) {
    this.#wants = wants
    this.#emit = emit
  }

  get(certificateId: string): Certificate | undefined {
    return this.#verified.get(certificateId)
  }

  /** Returns true if a message from this source is waiting for the certificate. */
  isAwaited(certificateId: string, source: string): boolean {
    return this.#waiting.get(certificateId)?.arrivals.some(({ from }) => from === source) ?? false
  }

  /**
   * Has a certificate verified. One that we already know is ignored, unless the relay sends a
   * different version: if tokens are required, it returns our own certificate with a signature that
   * lets us publish.
   */
  receive(from: string, certificate: Certificate, nowMs: number): void {
    const known = this.#verified.get(certificate.id)
    if (known !== undefined) {
      const isReplacement = from === RELAY && !equalBytes(known.bytes, certificate.bytes)
      if (!isReplacement) {
        return
      }
    }

    // Messages that arrive while this certificate is being verified must not request it again.
    if (from === RELAY) {
      this.#discardExpired(nowMs)
      const waiting = this.#ensureWaiting(certificate.id, nowMs)
      waiting.askRelayAgainAtMs = nowMs + REQUEST_AGAIN_MS
    }

    this.#emit({ kind: 'checkCertificate', from, certificate })
  }

  /** Caches a verified certificate, and has the messages checked that were waiting for it. */
  addVerified(certificate: Certificate): void {
    this.#verified.set(certificate.id, certificate)
    this.#wants.markFound(certificate.id)

    for (const arrival of this.#release(certificate.id)) {
      this.#emit({ kind: 'checkMessage', certificate, ...arrival })
    }
  }

  /** Forgets all other certificates, so that they are fetched and verified again. */
  keepOnly(certificateIds: ReadonlySet<string>): void {
    for (const certificateId of [...this.#verified.keys()]) {
      if (!certificateIds.has(certificateId)) {
        this.#verified.delete(certificateId)
      }
    }
  }

  /** Has the message verified, either now or as soon as its certificate is known. */
  verifyWhenPossible(arrival: UnverifiedMessage, nowMs: number): void {
    const { from, message } = arrival
    const { certificateId } = message
    const certificate = this.#verified.get(certificateId)
    if (certificate !== undefined) {
      return this.#emit({ kind: 'checkMessage', certificate, ...arrival })
    }

    this.#discardExpired(nowMs)

    const cost = (this.#waitingCost.get(from) ?? 0) + messageCost(message)
    if (cost > WAITING_COST_MAX) {
      return this.#emit({ kind: 'drop', reason: 'too-much-held' })
    }

    const waiting = this.#ensureWaiting(certificateId, nowMs)
    this.#waitingCost.set(from, cost)
    waiting.arrivals.push(arrival)

    // A neighbour that sends a message should have its certificate, so this announces it.
    if (from !== RELAY) {
      return this.#wants.recordAnnouncement(certificateId, from, nowMs)
    }

    // The relay is asked directly, but only once per `REQUEST_AGAIN_MS`.
    if (waiting.askRelayAgainAtMs !== undefined && nowMs < waiting.askRelayAgainAtMs) {
      return
    }

    waiting.askRelayAgainAtMs = nowMs + REQUEST_AGAIN_MS
    this.#emit({ kind: 'send', to: from, frames: [{ kind: 'wantCertificate', certificateId }] })
  }

  /** Asks a new socket for all certificates that we still expect from the relay. */
  repeatRelayRequests(): void {
    for (const [certificateId, { askRelayAgainAtMs }] of this.#waiting) {
      if (askRelayAgainAtMs !== undefined) {
        this.#emit({
          kind: 'send',
          to: RELAY,
          frames: [{ kind: 'wantCertificate', certificateId }],
        })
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

  /** Returns the certificate's waiting list, and creates it if necessary. */
  #ensureWaiting(certificateId: string, nowMs: number): WaitingMessages {
    const waiting = this.#waiting.get(certificateId) ?? { arrivals: [], sinceMs: nowMs }
    this.#waiting.set(certificateId, waiting)
    return waiting
  }

  /** Removes and returns a certificate's waiting messages, and refunds their sources. */
  #release(certificateId: string): readonly UnverifiedMessage[] {
    const { arrivals = [] } = this.#waiting.get(certificateId) ?? {}
    this.#waiting.delete(certificateId)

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
