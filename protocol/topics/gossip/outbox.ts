// Holds the messages that this subscriber publishes until the *relay* (the Durable Object that
// distributes the topic) has accepted them. Only the relay can accept a message, because only the
// relay knows every subscriber and can notify each of them of a loss. A receipt from neighbours
// would be worthless if they all left before reaching the relay.
//
// Direct links to other subscribers, our neighbours, speed up delivery, and keep it working without
// the relay. In a small topic, we send each message to all neighbours at once. To *flood* a message
// is to also ask them to forward it. In a topic of any size, we flood a message if:
// - it is critical,
// - the relay is disconnected, or does not accept it in time, or
// - no *echo* arrives. That is a neighbour's announcement of our own message, which shows that the
//   relay has distributed it.
//
// A reliable message has an entry here. The entry waits for the relay's acceptance, then for an
// echo, and then stays until it expires, in case we have to resend the message after reconnecting.

import { NEVER } from '../../core/base/units.ts'
import type { TopicFrame } from '../frames.ts'
import {
  isRelayable,
  messageCost,
  PUBLISH_RATE,
  RELAYED_AGE_MAX_MS,
  SMALL_TOPIC_BELOW,
} from '../limits.ts'
import { type Certificate, messageTimeMs, type TopicMessage } from '../message.ts'
import type { Forwarder } from './forwarder.ts'
import type { GossipSettings } from './limits.ts'
import type { Neighbour } from './neighbour.ts'
import { type Emit, RELAY } from './types.ts'
import { UnreliablePacer } from './unreliable-pacer.ts'

/**
 * A relay that restarts may lose its most recent messages, so after reconnecting, a publisher
 * resends even accepted messages if they are younger than this.
 */
const RESEND_WINDOW_MS = 5_000

interface OutboxPorts {
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly emit: Emit
  readonly forwarder: Forwarder
  getCertificate(certificateId: string): Certificate | undefined
  edgeTime(nowMs: number): number
}

interface OutboxEntry {
  readonly message: TopicMessage
  readonly publishedAtMs: number
  /** True if a neighbour has reported that it has the message. */
  isEchoed: boolean
  /** A relay that has lost our socket may have lost the message too, so we then send it again. */
  acceptance: 'none' | 'on an earlier socket' | 'on this socket'
  /** When we next check whether the acceptance or echo is overdue, or the entry has expired. */
  checkAtMs: number
  wasSentToNeighbours: boolean
}

export class PublisherOutbox {
  readonly #ports: OutboxPorts
  readonly #entries = new Map<string, OutboxEntry>()
  /** The earliest `checkAtMs` of any entry. */
  #nextCheckAtMs = NEVER
  readonly #pacer = new UnreliablePacer()
  #isRelayConnected = false
  /** The number of subscribers, as the relay last counted them. */
  #topicSize = 0
  /** The id of the certificate that we have sent on this socket. */
  #certificateIdSentToRelay: string | undefined
  /** The id of the certificate of our last accepted message. */
  #acceptedCertificateId: string | undefined
  /** When we last answered the relay's request for our certificate. */
  #certificateResentAtMs = 0

  constructor(ports: OutboxPorts) {
    this.#ports = ports
  }

  get wakeAtMs(): number {
    return Math.min(this.#nextCheckAtMs, this.#pacer.wakeAtMs)
  }

  get isRelayConnected(): boolean {
    return this.#isRelayConnected
  }

  /** The ids of the certificates of the messages that we may have to send again. */
  get certificateIds(): ReadonlySet<string> {
    return new Set([...this.#entries.values()].map(({ message }) => message.certificateId))
  }

  /**
   * Sends a message. An unreliable one may be delayed or replaced, and counts as accepted at once.
   */
  publish(message: TopicMessage, nowMs: number): void {
    if (message.isReliable) {
      this.#transmit(message, nowMs)
      return
    }

    this.#pacer.offer(message)
    this.#sendUnreliable(nowMs)
    this.#ports.emit({ kind: 'accepted', id: message.id })
  }

  #sendUnreliable(nowMs: number): void {
    const message = this.#pacer.takeDue(nowMs)
    if (message !== undefined) {
      this.#transmit(message, nowMs)
    }
  }

  /** Sends a message to the relay, and also over the direct links where that helps. */
  #transmit(message: TopicMessage, nowMs: number): void {
    const entry: OutboxEntry = {
      message,
      publishedAtMs: nowMs,
      checkAtMs: NEVER,
      isEchoed: false,
      acceptance: 'none',
      wasSentToNeighbours: false,
    }

    if (message.isReliable) {
      this.#entries.set(message.id, entry)
      this.#scheduleCheck(entry, nowMs + this.#ports.settings.relayTimeoutMs)
    }

    this.#sendToRelay([message])

    if (!this.#isRelayConnected || message.priority === 'critical') {
      return this.#flood(entry)
    }

    // The relay decides whether we may publish, so we do not overtake it until it has accepted a
    // message with this certificate.
    const isCertificateAccepted = message.certificateId === this.#acceptedCertificateId
    if (this.#topicSize < SMALL_TOPIC_BELOW && isCertificateAccepted) {
      this.#sendToNeighboursInOrder(entry)
    }
  }

  /** Sends the entry after any earlier ones that the neighbours may lack, to keep them in order. */
  #sendToNeighboursInOrder(entry: OutboxEntry): void {
    const earlier = [...this.#entries.values()].filter(
      (other) => other !== entry && !other.isEchoed,
    )

    for (const next of [...earlier, entry]) {
      this.#sendToNeighboursOnce(next, 'message')
    }
  }

  /** Stops resending a message whose sender has given up. An accepted message stays. */
  cancel(id: string): void {
    if (this.#entries.get(id)?.acceptance === 'none') {
      this.#entries.delete(id)
    }
  }

  setTopicSize(size: number): void {
    this.#topicSize = size
  }

  onRelayConnected(): void {
    this.#isRelayConnected = true
    this.#sendToRelay(this.#messagesToResend())
  }

  /**
   * Floods the messages that the relay may not have distributed. All are resent after reconnecting.
   */
  onRelayLost(): void {
    this.#isRelayConnected = false
    this.#certificateIdSentToRelay = undefined
    this.#certificateResentAtMs = 0

    for (const entry of this.#entries.values()) {
      const wasAccepted = entry.acceptance !== 'none'
      if (wasAccepted) {
        entry.acceptance = 'on an earlier socket'
      }

      const wasDistributed = wasAccepted && entry.isEchoed
      if (!wasDistributed) {
        this.#flood(entry)
      }
    }
  }

  /** Handles the relay's acceptance, and starts to wait for an echo. */
  onAccepted(id: string, nowMs: number): void {
    const entry = this.#entries.get(id)
    if (entry === undefined || entry.acceptance === 'on this socket') {
      return
    }

    if (entry.acceptance === 'none') {
      this.#ports.emit({ kind: 'accepted', id })
    }

    entry.acceptance = 'on this socket'
    this.#acceptedCertificateId = entry.message.certificateId
    this.#ports.forwarder.pushOwnWhereWanted(entry.message)
    this.#scheduleCheck(entry, nowMs + this.#ports.settings.echoTimeoutMs)
  }

  /** Handles the relay's refusal. A stale message is signed again, and any other fails. */
  onRefused(
    { id, reason, retryAfterMs }: Extract<TopicFrame, { kind: 'refused' }>,
    nowMs: number,
  ): void {
    if (reason === 'rate-limited') {
      this.#pacer.recordRefusal(id, nowMs)
    }

    const entry = this.#entries.get(id)
    this.#entries.delete(id)

    // Nobody waits for the outcome of a message that was unreliable, cancelled or accepted before.
    const isAwaitingOutcome = entry?.acceptance === 'none'
    if (!isAwaitingOutcome) {
      return
    }

    if (reason !== 'stale') {
      // Losing the relay floods every unaccepted message, so this covers an earlier socket too.
      const mayHaveArrived = entry.wasSentToNeighbours
      this.#ports.emit({ kind: 'refused', id, reason, retryAfterMs, mayHaveArrived })
      return
    }

    // The relay has refused the timestamp. If it looks valid to us, our estimate of the edge's
    // clock must be wrong, and reconnecting corrects that.
    const edgeMs = this.#ports.edgeTime(nowMs)
    if (isRelayable(messageTimeMs(id, edgeMs), edgeMs)) {
      this.#ports.emit({ kind: 'reconnect' })
    }

    this.#ports.emit({ kind: 'signAgain', id })
  }

  /**
   * Handles the relay's request for our certificate. The relay sends one request for each message
   * that it dropped for lack of the certificate. We answer only the first request, and resend all
   * unaccepted messages with the certificate.
   */
  resendCertificate(nowMs: number): void {
    if (nowMs < this.#certificateResentAtMs + this.#ports.settings.relayTimeoutMs) {
      return
    }

    this.#certificateIdSentToRelay = undefined
    this.#certificateResentAtMs = nowMs
    this.#sendToRelay(this.#messagesToResend())
  }

  /** Records that a neighbour has received this message. */
  recordEcho(id: string): void {
    const entry = this.#entries.get(id)
    if (entry !== undefined) {
      entry.isEchoed = true
    }
  }

  wake(nowMs: number): void {
    this.#sendUnreliable(nowMs)

    if (nowMs < this.#nextCheckAtMs) {
      return
    }

    for (const entry of this.#entries.values()) {
      if (entry.checkAtMs <= nowMs) {
        this.#floodOrExpire(entry, nowMs)
      }
    }

    const checkTimes = [...this.#entries.values()].map(({ checkAtMs }) => checkAtMs)
    this.#nextCheckAtMs = Math.min(NEVER, ...checkTimes)
  }

  /** Floods a message whose acceptance or echo is overdue, and removes it once it has expired. */
  #floodOrExpire(entry: OutboxEntry, nowMs: number): void {
    this.#floodIfOverdue(entry)

    const lifetimeMs = entry.acceptance === 'on this socket' ? RESEND_WINDOW_MS : RELAYED_AGE_MAX_MS
    const expiresAtMs = entry.publishedAtMs + lifetimeMs
    if (nowMs < expiresAtMs) {
      return this.#scheduleCheck(entry, expiresAtMs)
    }

    const { id } = entry.message
    this.#entries.delete(id)

    // The relay would no longer accept this timestamp, so the message must be signed again.
    if (entry.acceptance === 'none') {
      this.#ports.emit({ kind: 'signAgain', id })
    }
  }

  #floodIfOverdue(entry: OutboxEntry): void {
    const isAcceptanceMissing = entry.acceptance !== 'on this socket'

    // We can expect an echo only if some neighbour forwards the messages of others.
    const expectsEcho = [...this.#ports.neighbours.values()].some(({ isForwarder }) => isForwarder)
    const isEchoMissing = expectsEcho && !entry.isEchoed

    if (isAcceptanceMissing || isEchoMissing) {
      this.#flood(entry)
    }
  }

  /** Sends the messages, each preceded by its certificate unless this socket already has it. */
  #sendToRelay(messages: readonly TopicMessage[]): void {
    if (!this.#isRelayConnected || messages.length === 0) {
      return
    }

    const frames: TopicFrame[] = []
    for (const message of messages) {
      const isCertificateSent = message.certificateId === this.#certificateIdSentToRelay
      const certificate = isCertificateSent
        ? undefined
        : this.#ports.getCertificate(message.certificateId)
      if (certificate !== undefined) {
        frames.push({ kind: 'certificate', certificate })
      }

      this.#certificateIdSentToRelay = message.certificateId
      frames.push({ kind: 'message', message })
    }

    this.#ports.emit({ kind: 'send', to: RELAY, frames })
  }

  /**
   * Returns the messages that the relay has not accepted on this socket, oldest first. If they
   * exceed one burst of the relay's rate limit, the oldest are left out.
   */
  #messagesToResend(): TopicMessage[] {
    const messages: TopicMessage[] = []
    let cost = 0

    for (const { message, acceptance } of [...this.#entries.values()].reverse()) {
      if (acceptance === 'on this socket') {
        continue
      }

      cost += messageCost(message)

      if (cost > PUBLISH_RATE.burst) {
        break
      }

      messages.unshift(message)
    }

    return messages
  }

  /** A `flood` frame asks the neighbours to forward the message. */
  #flood(entry: OutboxEntry): void {
    this.#sendToNeighboursOnce(entry, 'flood')
  }

  /** A second copy would be useless in either kind of frame, because neighbours discard it. */
  #sendToNeighboursOnce(entry: OutboxEntry, kind: 'message' | 'flood'): void {
    if (entry.wasSentToNeighbours) {
      return
    }

    entry.wasSentToNeighbours = true
    this.#ports.forwarder.pushOwnToAll(entry.message, kind)
  }

  #scheduleCheck(entry: OutboxEntry, checkAtMs: number): void {
    entry.checkAtMs = checkAtMs
    this.#nextCheckAtMs = Math.min(this.#nextCheckAtMs, checkAtMs)
  }
}
