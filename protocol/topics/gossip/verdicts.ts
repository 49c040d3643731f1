// Acts on the results of the signature checks that a topic's gossip machine (machine.ts) has asked
// for. A valid certificate is cached. A valid message is delivered to the application, and offered
// to the *neighbours* (the subscribers to which we have direct links).
//
// Messages normally come from the *relay*, the Durable Object that distributes the topic. If the
// relay may lack one, its publisher *floods* it: every subscriber forwards it to all neighbours.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate } from '../../core/base/token-bucket.ts'
import { FairRate } from '../fair-rate.ts'
import { isCertificateValidAt, messageCost, rateFor } from '../limits.ts'
import type { Certificate, TopicMessage } from '../message.ts'
import type { Certificates } from './certificates.ts'
import type { Continuity } from './continuity.ts'
import type { TopicClock } from './edge-clock.ts'
import type { Forwarder } from './forwarder.ts'
import { MESH_RATE } from './limits.ts'
import type { Mode } from './mode.ts'
import type { Neighbour } from './neighbour.ts'
import type { PublisherOutbox } from './outbox.ts'
import type { Prober } from './prober.ts'
import { References } from './references.ts'
import type { MessageStore } from './store.ts'
import { type Emit, type GossipInput, type MessageCheck, RELAY, type Verdict } from './types.ts'
import type { Wants } from './wants.ts'

/**
 * Limits how many messages a subscriber submits to the relay on behalf of its neighbours. Messages
 * beyond this limit are only forwarded to other neighbours.
 */
const SUBMIT_RATE: Rate = { perSecond: 6, burst: 36 }

interface Ports {
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly clock: TopicClock
  readonly store: MessageStore
  readonly certificates: Certificates
  /** The messages that we are fetching from neighbours. */
  readonly wants: Wants
  /** Tracks the missing messages, and reports a loss if one does not arrive. */
  readonly continuity: Continuity
  /** Knows whether we forward messages, and watches whether the relay loses any. */
  readonly mode: Mode
  readonly outbox: Pick<PublisherOutbox, 'isRelayConnected'>
  readonly forwarder: Forwarder
  /** Tests the neighbours now and then, by requesting a message that we already have. */
  readonly prober: Prober
  readonly emit: Emit
}

export class Verdicts {
  readonly #ports: Ports
  readonly #references: References
  /** Limits the messages whose first copy arrives from a neighbour. */
  readonly #neighbourRate = new FairRate(MESH_RATE)
  readonly #submitLimiter = new RateLimiter()

  constructor(ports: Ports) {
    this.#ports = ports
    this.#references = new References(ports)
  }

  receive(
    { check, verdict, value }: Extract<GossipInput, { kind: 'checked' }>,
    nowMs: number,
  ): void {
    if (verdict === 'forged') {
      this.#onForgery(check.from)
    } else if (check.kind === 'checkCertificate') {
      this.#onCertificateChecked(check.certificate, verdict)
    } else {
      this.#onMessageChecked(check, verdict, value, nowMs)
    }
  }

  #onForgery(from: string): void {
    this.#drop('signature')

    if (from !== RELAY) {
      this.#ports.emit({ kind: 'rateNeighbour', neighbour: from, conduct: 'forged' })
    }
  }

  #onCertificateChecked(certificate: Certificate, verdict: Verdict): void {
    if (verdict === 'valid') {
      this.#ports.certificates.addVerified(certificate)
    } else {
      this.#drop('not-allowed')
    }
  }

  /** `value` is the message's decoded body. */
  #onMessageChecked(check: MessageCheck, verdict: Verdict, value: unknown, nowMs: number): void {
    const { clock, store, wants, continuity, mode, emit } = this.#ports
    const { from, certificate, message } = check
    const { id } = message

    // Even a duplicate shows that the relay has not lost this message.
    if (from === RELAY) {
      mode.onRelayDelivered(id)
    }

    if (verdict === 'duplicate' || store.mayHaveSeen(id)) {
      return
    }

    if (!isCertificateValidAt(certificate, clock.sentAtMs(id, nowMs))) {
      return this.#drop('stale')
    }

    // The relay has already applied its own rate limit.
    if (from !== RELAY && !this.#tryChargeNeighbourRate(check, nowMs)) {
      // If no other copy of a reliable message arrives, the application must learn of the loss.
      if (message.isReliable) {
        continuity.expect(id, nowMs)
      }

      return this.#drop('rate-limited')
    }

    store.markSeen(id, clock.toEdgeTime(nowMs))
    wants.markFound(id)
    continuity.markFound(id)

    // The id is new, but a publisher that had to sign a message again has sent it under two ids.
    const isNewContent = this.#references.recordAndClassify(certificate, message, nowMs) === 'new'

    // A message names the one before it, which lets us notice a gap.
    this.#references.expectUnseenPredecessor(certificate, message, nowMs)

    // An unacceptable message is authentic, but fails another check, such as the application's
    // schema. We have recorded it above like any other, so that it is not reported as missing.
    if (verdict === 'unacceptable') {
      store.markUnacceptable(id)
      return this.#drop('malformed')
    }

    if (isNewContent) {
      emit({ kind: 'deliver', certificate, message, from, value })
    }

    // Even repeated content is passed on, because others may have received neither copy.
    this.#propagate(check, nowMs)
  }

  #tryChargeNeighbourRate({ certificate, message }: MessageCheck, nowMs: number): boolean {
    const cost = messageCost(message)
    return this.#neighbourRate.take(certificate.peer, message, cost, nowMs).ok
  }

  #drop(reason: string): void {
    this.#ports.emit({ kind: 'drop', reason })
  }

  /** Offers a valid message to the relay and the neighbours that may lack it. */
  #propagate(check: MessageCheck, nowMs: number): void {
    const { neighbours, outbox, clock, mode, forwarder, prober } = this.#ports
    const { from, certificate, message, isFlooded } = check
    const { id } = message
    const isFromPublisher = neighbours.get(from)?.peer === certificate.peer

    // A *repair* is a message that a neighbour delivered although the relay should have been first.
    const isRepair = from !== RELAY && !isFlooded && !isFromPublisher

    // The relay owes us every message that was sent while we were connected to it. If it does not
    // deliver this one shortly, we conclude that it is losing messages.
    const isOwedByRelay = isRepair && outbox.isRelayConnected && clock.isSinceConnection(id, nowMs)
    if (isOwedByRelay) {
      mode.expectFromRelay(id, nowMs)
    }

    if (isFlooded && isFromPublisher) {
      this.#submitForNeighbour(certificate, message, nowMs)
    }

    if (mode.isForwarder) {
      forwarder.forward(from, message, { isFlooded, isRepair }, nowMs)
    }

    prober.consider(message, nowMs)
  }

  /**
   * Sends a neighbour's message to our own relay, because the neighbour's relay may not have it.
   */
  #submitForNeighbour(certificate: Certificate, message: TopicMessage, nowMs: number): void {
    // The publisher already sends critical messages through both the relay and the links.
    if (!this.#ports.outbox.isRelayConnected || message.priority === 'critical') {
      return
    }

    const cost = messageCost(certificate) + messageCost(message)
    if (this.#submitLimiter.take(rateFor(SUBMIT_RATE, message), cost, nowMs).ok) {
      const frames = [
        { kind: 'certificate', certificate },
        { kind: 'message', message },
      ] as const
      this.#ports.emit({ kind: 'send', to: RELAY, frames })
    }
  }
}
