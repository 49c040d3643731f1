// Holds the messages that this subscriber publishes until the relay has accepted them. Only the
// relay can accept a message, because only the relay knows every subscriber and can notify each of
// them of a loss. A receipt from neighbours would be worthless if they all left before reaching the
// relay.
//
// Direct links speed up delivery, and keep it working without the relay. In a small topic, we send
// each message to all neighbours at once. In a topic of any size, we flood a message if:
// - it is critical,
// - the relay is disconnected, or does not accept it in time, or
// - no echo arrives.
//
// A reliable message has an entry here. The entry waits for the relay's acceptance, then for an
// echo, and then stays until it expires, in case we have to resend the message after reconnecting.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { NEVER } from '../../../core/base/units.ts'
import { idFrames, type TopicFrame } from '../frames.ts'
import {
  isRelayable,
  messageCost,
  PUBLISH_RATE,
  RELAYED_AGE_MAX_MS,
  SMALL_TOPIC_BELOW,
} from '../limits.ts'
import { messageTimeMs, type TopicMessage } from '../message.ts'
import type { Certificates } from './certificates.ts'
import type { GossipSettings } from './limits.ts'
import type { Mesh } from './mesh.ts'
import { type Emit, RELAY } from './types.ts'

/**
 * A relay that restarts may lose its most recent messages, so after reconnecting, a publisher
 * resends even accepted messages if they are younger than this.
 */
const RESEND_WINDOW_MS = 5_000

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
  readonly #settings: GossipSettings
  readonly #mesh: Mesh
  readonly #certificates: Certificates
  readonly #emit: Emit
  readonly #entries = new Map<string, OutboxEntry>()
  /** The earliest `checkAtMs` of any entry. */
  #nextCheckAtMs = NEVER
  readonly #pacer = new UnreliablePacer()
  /** The number of subscribers, as the relay last counted them. */
  #topicSize = 0
  /** The id of the certificate that we have sent on this socket. */
  #certificateIdSentToRelay: string | undefined
  /** The id of the certificate of our last accepted message. */
  #acceptedCertificateId: string | undefined
  /** When we last answered the relay's request for our certificate. */
  #certificateResentAtMs = 0
  /** By message id, how many confirmations it needs, and the peers that have confirmed it. */
  readonly #unconfirmed = new Map<string, { readonly needed: number; peers: Set<string> }>()
  #askNeighboursAtMs = NEVER

  constructor(settings: GossipSettings, mesh: Mesh, certificates: Certificates, emit: Emit) {
    this.#settings = settings
    this.#mesh = mesh
    this.#certificates = certificates
    this.#emit = emit
  }

  get wakeAtMs(): number {
    return Math.min(this.#nextCheckAtMs, this.#pacer.wakeAtMs, this.#askNeighboursAtMs)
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
    this.#emit({ kind: 'accepted', id: message.id })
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
      this.#scheduleCheck(entry, nowMs + this.#settings.relayTimeoutMs)
    }

    this.#sendToRelay([message])

    if (!this.#mesh.isRelayConnected || message.priority === 'critical') {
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
    this.#unconfirmed.delete(id)

    if (this.#entries.get(id)?.acceptance === 'none') {
      this.#entries.delete(id)
    }
  }

  setTopicSize(size: number): void {
    this.#topicSize = size
  }

  onRelayConnected(): void {
    this.#sendToRelay(this.#messagesToResend())
  }

  /**
   * Floods the messages that the relay may not have distributed. All are resent after reconnecting.
   */
  onRelayLost(): void {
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
      this.#emit({ kind: 'accepted', id })
    }

    entry.acceptance = 'on this socket'
    this.#acceptedCertificateId = entry.message.certificateId
    this.#mesh.pushOwnWhereWanted(entry.message)
    this.#scheduleCheck(entry, nowMs + this.#settings.echoTimeoutMs)
  }

  /** Handles the relay's refusal. A stale message is signed again, and any other fails. */
  onRefused(
    { id, reason, retryAfterMs }: Extract<TopicFrame, { kind: 'refused' }>,
    nowMs: number,
    edgeMs: number,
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
      this.#emit({ kind: 'refused', id, reason, retryAfterMs, mayHaveArrived })
      return
    }

    // The relay has refused the timestamp. If it looks valid to us, our estimate of the edge's
    // clock must be wrong, and reconnecting corrects that.
    if (isRelayable(messageTimeMs(id, edgeMs), edgeMs)) {
      this.#emit({ kind: 'reconnect' })
    }

    this.#emit({ kind: 'signAgain', id })
  }

  /**
   * Handles the relay's request for our certificate. The relay sends one request for each message
   * that it dropped for lack of the certificate. We answer only the first request, and resend all
   * unaccepted messages with the certificate.
   */
  resendCertificate(nowMs: number): void {
    if (nowMs < this.#certificateResentAtMs + this.#settings.relayTimeoutMs) {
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
    this.#checkEntries(nowMs)
    this.#askForConfirmations(nowMs)
  }

  #checkEntries(nowMs: number): void {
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
      this.#emit({ kind: 'signAgain', id })
    }
  }

  #floodIfOverdue(entry: OutboxEntry): void {
    const isAcceptanceMissing = entry.acceptance !== 'on this socket'

    // We can expect an echo only if some neighbour forwards the messages of others.
    const expectsEcho = [...this.#mesh.neighbours.values()].some(({ mode }) => mode?.isForwarder)
    const isEchoMissing = expectsEcho && !entry.isEchoed

    if (isAcceptanceMissing || isEchoMissing) {
      this.#flood(entry)
    }
  }

  /** Sends the messages, each preceded by its certificate unless this socket already has it. */
  #sendToRelay(messages: readonly TopicMessage[]): void {
    if (!this.#mesh.isRelayConnected || messages.length === 0) {
      return
    }

    const frames: TopicFrame[] = []
    for (const message of messages) {
      const isCertificateSent = message.certificateId === this.#certificateIdSentToRelay
      const certificate = isCertificateSent
        ? undefined
        : this.#certificates.get(message.certificateId)
      if (certificate !== undefined) {
        frames.push({ kind: 'certificate', certificate })
      }

      this.#certificateIdSentToRelay = message.certificateId
      frames.push({ kind: 'message', message })
    }

    this.#emit({ kind: 'send', to: RELAY, frames })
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
    this.#mesh.pushOwnToAll(entry.message, kind)
  }

  #scheduleCheck(entry: OutboxEntry, checkAtMs: number): void {
    entry.checkAtMs = checkAtMs
    this.#nextCheckAtMs = Math.min(this.#nextCheckAtMs, checkAtMs)
  }

  // ---- the option `confirmations` ---------------------------------------------------------------

  /**
   * Starts to ask our neighbours whether they have a message. Their announcements would not do: a
   * subscriber does not announce a message to the neighbour that it came from, and devices such as
   * phones announce nothing. The question also serves as an announcement, so a neighbour that lacks
   * the message fetches it from us.
   */
  collectConfirmations(id: string, needed: number, nowMs: number): void {
    this.#unconfirmed.set(id, { needed, peers: new Set() })
    this.#askNeighboursAtMs = Math.min(this.#askNeighboursAtMs, nowMs)
  }

  /** Records that a peer has the message. Several tabs of one peer count once. */
  recordConfirmation(id: string, peer: string): void {
    const entry = this.#unconfirmed.get(id)
    if (entry === undefined || entry.peers.has(peer)) {
      return
    }

    entry.peers.add(peer)

    const count = entry.peers.size
    if (count === entry.needed) {
      this.#unconfirmed.delete(id)
    }

    this.#emit({ kind: 'confirmed', id, count })
  }

  /** Asks each neighbour about the messages that it has not confirmed, once per `wantMs`. */
  #askForConfirmations(nowMs: number): void {
    if (nowMs < this.#askNeighboursAtMs) {
      return
    }

    const unconfirmed = [...this.#unconfirmed]
    this.#askNeighboursAtMs = unconfirmed.length === 0 ? NEVER : nowMs + this.#settings.wantMs

    for (const [to, { peer }] of this.#mesh.neighbours) {
      const ids = unconfirmed.filter(([, { peers }]) => !peers.has(peer)).map(([id]) => id)
      for (const frame of idFrames('confirm', ids)) {
        this.#mesh.send(to, frame)
      }
    }
  }
}

// ---- pacing unreliable messages -----------------------------------------------------------------

/**
 * The rate recovers quadratically: its square root grows by this much per second. Linear growth
 * would make a large audience overshoot the limit, and with exponential growth a slow publisher
 * would never catch up.
 */
const ROOT_GROWTH_PER_SECOND = 0.05
/** However busy the topic is, we send a message at least this often. */
const PAUSE_MAX_MS = 10_000
const PER_SECOND_MIN = 1_000 / PAUSE_MAX_MS

/**
 * When a topic is at its rate limit, its relay refuses unreliable messages first, but each refusal
 * still costs a billed request. So each refusal halves our rate, which then grows back. A faster
 * publisher is refused more often, so all publishers tend towards the same rate. Only the newest
 * message waits for its turn, so that the last position of a cursor is still sent.
 */
class UnreliablePacer {
  /** The rate that the last refusal left us with. Undefined until there has been one. */
  #reduced: { readonly perSecond: number; readonly atMs: number } | undefined
  /**
   * The ids sent since the rate was last reduced, up to one burst of them. Only their refusal
   * reduces the rate again, because earlier messages say nothing about the new rate.
   */
  readonly #sentAtThisRate = new BoundedMap<string, true>(PUBLISH_RATE.burst)
  #pausedUntilMs = 0
  #waiting: TopicMessage | undefined

  get wakeAtMs(): number {
    return this.#waiting === undefined ? NEVER : this.#pausedUntilMs
  }

  /** Replaces the message that is waiting, if there is one. */
  offer(message: TopicMessage): void {
    this.#waiting = message
  }

  /** Returns the waiting message if it may be sent now. */
  takeDue(nowMs: number): TopicMessage | undefined {
    const message = this.#waiting
    if (message === undefined || nowMs < this.#pausedUntilMs) {
      return undefined
    }

    this.#waiting = undefined
    this.#sentAtThisRate.set(message.id, true)

    const perSecond = this.#perSecond(nowMs)
    if (perSecond < PUBLISH_RATE.perSecond) {
      this.#pausedUntilMs =
        nowMs + Math.min(PAUSE_MAX_MS, (1_000 * messageCost(message)) / perSecond)
    }

    return message
  }

  /** Records that the relay refused a message because of the topic's rate limit. */
  recordRefusal(id: string, nowMs: number): void {
    if (!this.#sentAtThisRate.has(id)) {
      return
    }

    const perSecond = Math.max(this.#perSecond(nowMs) / 2, PER_SECOND_MIN)
    this.#reduced = { perSecond, atMs: nowMs }
    this.#sentAtThisRate.clear()
  }

  #perSecond(nowMs: number): number {
    if (this.#reduced === undefined) {
      return PUBLISH_RATE.perSecond
    }

    const seconds = (nowMs - this.#reduced.atMs) / 1_000
    const root = Math.sqrt(this.#reduced.perSecond) + ROOT_GROWTH_PER_SECOND * seconds
    return Math.min(PUBLISH_RATE.perSecond, root ** 2)
  }
}
