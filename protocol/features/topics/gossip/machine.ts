// The state machine of one subscriber of a topic, hosted by client/features/topics/subscription.ts.
// Normally the relay delivers every message. Neighbours also announce the ids of their messages to
// each other, so that they can fetch whatever the relay failed to deliver.
//
// A message arrives in a frame from the relay or from a neighbour, and waits for its certificate if
// we lack that. The host does the cryptography: we emit a check, and it answers with `checked`. We
// then deliver the message, and offer it to our neighbours.
//
// Invariants
// 1. A message is delivered at most once, after the host has verified it. The first copy wins.
// 2. Only verified messages are announced or forwarded.
// 3. A subscriber whose relay is down or loses messages asks its neighbours to push full messages.
//    When all subscribers do so, the protocol behaves like gossipsub.
// 4. A neighbour's messages are charged to its rate limit before they are verified, even if we
//    requested them.
// 5. If a reliable message cannot be delivered, the machine emits the `missed` effect.
//    continuity.ts explains how losses are detected.
// 6. On an edge that requires tokens, a linked peer is a neighbour only while it can show a permit.
//
// Timers run on the host's monotonic clock. Only the timestamps in message ids are on the edge's
// clock, which we learn from the welcome.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { equalBytes } from '../../../core/base/formats/bytes.ts'
import type { Machine } from '../../../core/base/machine-interface.ts'
import { type Rate, RateLimiter } from '../../../core/base/token-bucket.ts'
import { NEVER, NO_BYTES } from '../../../core/base/units.ts'
import { FairRate } from '../fair-rate.ts'
import { idFrames, type TopicFrame } from '../frames.ts'
import { isCertificateValidAt, messageCost, rateFor } from '../limits.ts'
import {
  type Certificate,
  extractCertificateId,
  readOriginalId,
  readPreviousId,
  type TopicMessage,
} from '../message.ts'
import { Certificates } from './certificates.ts'
import { Continuity } from './continuity.ts'
import { TopicClock } from './edge-clock.ts'
import { type GossipSettings, MESH_RATE } from './limits.ts'
import { Mesh, type Neighbour } from './mesh.ts'
import { PublisherOutbox } from './outbox.ts'
import { MessageStore } from './store.ts'
import {
  type GossipEffect,
  type GossipInput,
  type GossipOptions,
  type MessageCheck,
  RELAY,
  type Verdict,
} from './types.ts'
import { Wants } from './wants.ts'

/** The cost of one announced id under `MESH_RATE`. */
const ID_COST = 0.1
/** The cost of sending our recent ids to a new neighbour. */
const CATCH_UP_COST = MESH_RATE.burst / 10
/**
 * Limits how many messages a subscriber submits to the relay on behalf of its neighbours. Messages
 * beyond this limit are only forwarded to other neighbours.
 */
const SUBMIT_RATE: Rate = { perSecond: 6, burst: 36 }
/** How many of the messages that were redated are remembered by their original id. */
const REDATED_IDS_MAX = 4_096

type MessageFrame = Extract<TopicFrame, { kind: 'message' | 'flood' }>
type ModeFrame = Extract<TopicFrame, { kind: 'hello' | 'mode' }>

export class Gossip implements Machine<GossipInput, GossipEffect> {
  readonly #settings: GossipSettings
  readonly #clock = new TopicClock()
  /** Remembers which messages we have seen, and caches recent ones. */
  readonly #store: MessageStore
  /** Caches verified certificates, and holds the messages whose certificate has not arrived yet. */
  readonly #certificates: Certificates
  /** Fetches from neighbours what they have announced and we lack. */
  readonly #wants: Wants
  /** Knows our neighbours, and passes messages on to them. */
  readonly #mesh: Mesh
  /** Sends our own messages, until the relay has accepted them. */
  readonly #outbox: PublisherOutbox
  /** Requests replays from the relay, and detects lost messages. */
  readonly #continuity: Continuity
  /** Limits the messages whose first copy arrives from a neighbour. */
  readonly #neighbourRate = new FairRate(MESH_RATE)
  readonly #submitLimiter = new RateLimiter()
  /**
   * The original ids of redated messages, each prefixed with the publisher's peer id. Without that
   * prefix, a publisher could suppress somebody else's message by naming it as its own original.
   */
  readonly #redatedIds = new BoundedMap<string, true>(REDATED_IDS_MAX)
  /** The key with which the edge endorses publishers, as of the latest welcome. */
  #edgeKey: Uint8Array = NO_BYTES
  #effects: GossipEffect[] = []
  readonly #emit = (effect: GossipEffect): void => {
    this.#effects.push(effect)
  }

  constructor(options: GossipOptions) {
    const { settings } = options
    this.#settings = settings
    this.#store = new MessageStore(settings.cacheBytesMax)
    this.#wants = new Wants(settings, this.#emit)
    this.#certificates = new Certificates(this.#wants, this.#emit)
    this.#mesh = new Mesh(options, this.#store, this.#wants, this.#emit)
    this.#outbox = new PublisherOutbox(settings, this.#mesh, this.#certificates, this.#emit)
    this.#continuity = new Continuity(this.#emit)
  }

  /** True while we ask our neighbours to push full messages, instead of only announcing ids. */
  get wantsBodies(): boolean {
    return this.#mesh.wantsBodies
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      this.#wants.wakeAtMs,
      this.#outbox.wakeAtMs,
      this.#continuity.wakeAtMs,
      this.#mesh.wakeAtMs,
    )

    return atMs === NEVER ? undefined : atMs
  }

  /**
   * Converts a time on the host's clock to the edge's clock, which all subscribers share regardless
   * of their devices' clocks.
   */
  edgeTime(nowMs: number): number {
    return this.#clock.toEdgeTime(nowMs)
  }

  /** Returns true if the host can skip verifying further copies of this message. */
  hasSeen(id: string): boolean {
    return this.#store.mayHaveSeen(id)
  }

  receive(input: GossipInput, nowMs: number): readonly GossipEffect[] {
    this.#handle(input, nowMs)

    this.#wants.wake(nowMs)
    this.#outbox.wake(nowMs)
    this.#continuity.wake(nowMs)
    this.#mesh.wake(nowMs)

    const effects = this.#effects
    this.#effects = []
    return effects
  }

  #handle(input: GossipInput, nowMs: number): void {
    switch (input.kind) {
      case 'frames':
        for (const frame of input.frames) {
          if (input.from === RELAY) {
            this.#onRelayFrame(frame, nowMs)
          } else if (frame.kind === 'permit' || frame.kind === 'wantPermit') {
            this.#mesh.onPermitFrame(input.from, frame, nowMs)
          } else {
            this.#onNeighbourFrame(input.from, frame, nowMs)
          }
        }

        return

      case 'checked':
        return this.#onChecked(input, nowMs)

      case 'permitChecked':
        if (!input.isValid) {
          return this.#drop('not-allowed')
        }
        return this.#mesh.onPermitVerified(input.check, nowMs)

      case 'linked':
        return this.#mesh.onLinked(input.neighbour, input.peer, nowMs)

      case 'unlinked':
        return this.#mesh.onUnlinked(input.neighbour)

      case 'relayLost':
        this.#mesh.onRelayLost()
        this.#continuity.onInterrupted()
        return this.#outbox.onRelayLost()

      case 'pong':
        return this.#continuity.recordPong(this.edgeTime(input.pingedAtMs))

      case 'edgeSwitched':
        return this.#continuity.onEdgeSwitched()

      case 'forwardingChanged':
        return this.#mesh.setForwarding(input.isForwarder)

      case 'publish':
        if (this.#certificates.get(input.certificate.id) === undefined) {
          this.#certificates.addVerified(input.certificate)
        }

        this.#store.markSeen(input.message.id, this.edgeTime(nowMs))
        return this.#outbox.publish(input.message, nowMs)

      case 'collectConfirmations':
        return this.#outbox.collectConfirmations(input.id, input.needed, nowMs)

      case 'cancel':
        return this.#outbox.cancel(input.id)
    }
  }

  // ---- frames from the relay --------------------------------------------------------------------

  #onRelayFrame(frame: TopicFrame, nowMs: number): void {
    switch (frame.kind) {
      case 'message':
        return this.#onRelayedMessage(frame.message, nowMs)
      case 'duplicate':
        return this.#outbox.onAccepted(frame.id, nowMs)
      case 'refused':
        return this.#outbox.onRefused(frame, nowMs, this.edgeTime(nowMs))
      case 'certificate':
        return this.#certificates.receive(RELAY, frame.certificate, nowMs)
      case 'wantCertificate':
        return this.#outbox.resendCertificate(nowMs)
      case 'size':
        return this.#outbox.setTopicSize(frame.size)
      case 'welcome': {
        const { edgeKey, nowMs: edgeMs } = frame
        this.#setEdgeKey(edgeKey, edgeMs, nowMs)
        return this.#onWelcome(edgeMs, nowMs)
      }
      case 'permit':
        return this.#mesh.onOwnPermit(frame.permit)
      case 'replayed':
        return this.#continuity.onReplayEnded(nowMs)
      case 'missed':
        return this.#continuity.scheduleLossReport(nowMs)
    }
  }

  /**
   * Has a message from the relay verified, unless it is a duplicate or its timestamp is
   * implausible.
   */
  #onRelayedMessage(message: TopicMessage, nowMs: number): void {
    const { id, certificateId, isReliable } = message
    const isTimely = this.#clock.isTimely(id, nowMs)
    this.#mesh.onRelayDelivered(id)

    if (isTimely) {
      // A timestamp may be slightly ahead, but proves nothing about the future.
      const sentAtMs = Math.min(this.#clock.sentAtMs(id, nowMs), this.edgeTime(nowMs))
      this.#continuity.recordRelayedMessage(sentAtMs)
    }

    // We have seen the message. If it is our own, this copy is how the relay says that it has
    // accepted it.
    if (this.#store.mayHaveSeen(id)) {
      return this.#outbox.onAccepted(id, nowMs)
    }

    // A message that we cannot verify now counts as missing until a copy has been verified.
    const canVerifyNow = isTimely && this.#certificates.get(certificateId) !== undefined
    if (isReliable && !canVerifyNow) {
      this.#continuity.expect(id, nowMs)
    }

    if (isTimely) {
      return this.#certificates.verifyWhenPossible(
        { from: RELAY, message, isFlooded: false },
        nowMs,
      )
    }

    this.#drop('stale')

    // The relay has accepted a timestamp that we find implausible, so our estimate of the edge's
    // clock may be wrong. Reconnecting corrects the estimate and makes the relay replay the
    // message, so we reconnect unless a replay is already running.
    if (!this.#continuity.isLive) {
      return
    }

    this.#continuity.onInterrupted()
    this.#emit({ kind: 'reconnect' })
  }

  /**
   * An edge that requires tokens signs each certificate and permit with its own key. If that has
   * changed, we forget them so that they are verified again. We keep only the certificates of our
   * own pending messages.
   */
  #setEdgeKey(edgeKey: Uint8Array, edgeMs: number, nowMs: number): void {
    if (!equalBytes(edgeKey, this.#edgeKey)) {
      this.#edgeKey = edgeKey
      this.#certificates.keepOnly(this.#outbox.certificateIds)
      this.#mesh.resetPermits({ arePermitsRequired: edgeKey.length > 0, edgeMs }, nowMs)
    }
  }

  #onWelcome(edgeMs: number, nowMs: number): void {
    this.#mesh.onRelayConnected({ isFirstTime: !this.#clock.hasBeenSet }, nowMs)

    const clockAdjustmentMs = this.#clock.synchronize(edgeMs, nowMs)
    this.#continuity.onWelcome(edgeMs, clockAdjustmentMs, nowMs)
    this.#certificates.repeatRelayRequests()
    this.#outbox.onRelayConnected()
  }

  // ---- frames from neighbours -------------------------------------------------------------------

  /** A neighbour is not trusted, so the work that its frames cause is charged to its rate limit. */
  #onNeighbourFrame(from: string, frame: TopicFrame, nowMs: number): void {
    const neighbour = this.#mesh.neighbours.get(from)
    if (neighbour === undefined) {
      return
    }

    switch (frame.kind) {
      case 'message':
      case 'flood':
        return this.#onPushedMessage(from, neighbour, frame, nowMs)

      case 'have':
        if (this.#tryCharge(neighbour, frame.ids.length * ID_COST, nowMs)) {
          this.#mesh.recordHolder(from, frame.ids)
          this.#onAnnouncedIds(from, frame.ids, nowMs)
        }
        return

      case 'confirm':
        return this.#onConfirmRequest(from, neighbour, frame.ids, nowMs)

      case 'confirmed':
        for (const id of frame.ids) {
          this.#outbox.recordConfirmation(id, neighbour.peer)
        }
        return

      case 'want':
        return this.#sendRequested(from, neighbour, frame.ids, nowMs)

      case 'certificate':
        return this.#onNeighbourCertificate(from, neighbour, frame.certificate, nowMs)

      case 'wantCertificate': {
        const certificate = this.#certificates.get(frame.certificateId)
        if (certificate && this.#tryCharge(neighbour, messageCost(certificate), nowMs)) {
          this.#mesh.send(from, { kind: 'certificate', certificate })
        }

        return
      }

      case 'hello':
      case 'mode':
        return this.#onMode(from, neighbour, frame, nowMs)

      default:
        return this.#drop('unexpected')
    }
  }

  /** Tells a publisher which of its messages we have. The request also announces them. */
  #onConfirmRequest(
    from: string,
    neighbour: Neighbour,
    ids: readonly string[],
    nowMs: number,
  ): void {
    if (!this.#tryCharge(neighbour, ids.length * ID_COST, nowMs)) {
      return
    }

    this.#onAnnouncedIds(from, ids, nowMs)

    const confirmedIds = ids.filter((id) => this.#store.mayConfirm(id))
    if (confirmedIds.length > 0) {
      this.#mesh.send(from, { kind: 'confirmed', ids: confirmedIds })
    }
  }

  #onNeighbourCertificate(
    from: string,
    neighbour: Neighbour,
    certificate: Certificate,
    nowMs: number,
  ): void {
    const wasRequested = this.#wants.closeRequest(certificate.id, from)
    if (!wasRequested) {
      // We have no open request for this certificate. We still take it if we need it to verify a
      // message from this neighbour, because during an outage there may be no other source.
      const isAwaited = this.#certificates.isAwaited(certificate.id, from)
      if (!isAwaited || !this.#tryCharge(neighbour, messageCost(certificate), nowMs)) {
        return
      }
    }

    this.#certificates.receive(from, certificate, nowMs)
  }

  /**
   * Records a neighbour's mode. It sends `hello` on a new link, which we answer with our own mode,
   * and `mode` otherwise. A new neighbour is also sent the ids of our recent messages.
   */
  #onMode(from: string, neighbour: Neighbour, frame: ModeFrame, nowMs: number): void {
    const isNew = frame.kind === 'hello' || neighbour.mode === undefined
    neighbour.mode = frame

    if (!isNew || !this.#tryCharge(neighbour, CATCH_UP_COST, nowMs)) {
      return
    }

    const reply = frame.kind === 'hello' ? [this.#mesh.toModeFrame('mode')] : []
    const recentIds = idFrames('have', this.#store.recentIds())
    this.#mesh.send(from, ...reply, ...recentIds)
  }

  /**
   * Handles a whole message from a neighbour, whether or not we requested it. It comes as a
   * `flood` if subscribers might not get it from the relay, so that we should forward it.
   */
  #onPushedMessage(
    from: string,
    neighbour: Neighbour,
    { kind, message }: MessageFrame,
    nowMs: number,
  ): void {
    const { id } = message

    // We never verify a second copy of a message, so we compare it with ours. Otherwise a neighbour
    // could answer our request with a forgery under the same id, and be rated as having delivered.
    if (this.#differsFromOurCopy(message)) {
      return
    }

    this.#wants.closeRequest(id, from)

    if (!this.#tryCharge(neighbour, messageCost(message), nowMs, rateFor(MESH_RATE, message))) {
      return
    }

    if (this.#store.mayHaveSeen(id)) {
      return this.#outbox.recordEcho(id)
    }

    if (!this.#clock.isTimely(id, nowMs)) {
      return this.#drop('stale')
    }

    // A message from before our subscription is not meant for us, but is nobody's fault either.
    if (!this.#clock.isSinceSubscription(id, nowMs)) {
      return
    }

    const isFlooded = kind === 'flood'
    this.#certificates.verifyWhenPossible({ from, message, isFlooded }, nowMs)
  }

  #differsFromOurCopy(message: TopicMessage): boolean {
    const ourCopy = this.#store.getCached(message.id)
    if (ourCopy === undefined) {
      return false
    }

    const isSame = ourCopy === message || equalBytes(ourCopy.bytes, message.bytes)
    return !isSame
  }

  /**
   * Plans to request the messages that we lack. A working relay gets some time to deliver them
   * first.
   */
  #onAnnouncedIds(from: string, ids: readonly string[], nowMs: number): void {
    const requestAtMs = this.#mesh.wantsBodies ? nowMs : nowMs + this.#settings.wantMs

    for (const id of ids) {
      if (this.#store.mayHaveSeen(id)) {
        this.#outbox.recordEcho(id)
      } else if (this.#clock.isTimely(id, nowMs) && this.#clock.isSinceSubscription(id, nowMs)) {
        this.#wants.recordAnnouncement(id, from, requestAtMs)
      }
    }
  }

  #sendRequested(to: string, neighbour: Neighbour, ids: readonly string[], nowMs: number): void {
    const frames: TopicFrame[] = []
    for (const id of ids) {
      const message = this.#store.getCached(id)
      if (message !== undefined && this.#tryCharge(neighbour, messageCost(message), nowMs)) {
        frames.push({ kind: 'message', message })
      }
    }

    this.#mesh.send(to, ...frames)
  }

  /** Charges a neighbour's rate limit. Returns false, and counts a drop, if it is exceeded. */
  #tryCharge(neighbour: Neighbour, cost: number, nowMs: number, rate = MESH_RATE): boolean {
    const { ok } = neighbour.limiter.take(rate, cost, nowMs)
    if (!ok) {
      this.#drop('rate-limited')
    }

    return ok
  }

  // ---- the results of checks --------------------------------------------------------------------

  #onChecked(
    { check, verdict, value }: Extract<GossipInput, { kind: 'checked' }>,
    nowMs: number,
  ): void {
    if (verdict === 'forged') {
      this.#drop('signature')
      if (check.from !== RELAY) {
        this.#emit({ kind: 'rateNeighbour', neighbour: check.from, conduct: 'forged' })
      }
    } else if (check.kind === 'checkMessage') {
      this.#onMessageChecked(check, verdict, value, nowMs)
    } else if (verdict === 'valid') {
      this.#certificates.addVerified(check.certificate)
    } else {
      this.#drop('not-allowed')
    }
  }

  /** `value` is the message's decoded body. */
  #onMessageChecked(check: MessageCheck, verdict: Verdict, value: unknown, nowMs: number): void {
    const { from, certificate, message } = check
    const { id } = message

    // Even a duplicate shows that the relay has not lost this message.
    if (from === RELAY) {
      this.#mesh.onRelayDelivered(id)
    }

    if (verdict === 'duplicate' || this.#store.mayHaveSeen(id)) {
      return
    }

    if (!isCertificateValidAt(certificate, this.#clock.sentAtMs(id, nowMs))) {
      return this.#drop('stale')
    }

    // The relay has already applied its own rate limit.
    if (from !== RELAY && !this.#tryChargeNeighbourRate(check, nowMs)) {
      // If no other copy of a reliable message arrives, the application must learn of the loss.
      if (message.isReliable) {
        this.#continuity.expect(id, nowMs)
      }

      return this.#drop('rate-limited')
    }

    this.#store.markSeen(id, this.#clock.toEdgeTime(nowMs))
    this.#wants.markFound(id)
    this.#continuity.markFound(id)

    // The id is new, but a publisher that had to sign a message again has sent it under two ids.
    const isNewContent = this.#recordContent(certificate, message, nowMs) === 'new'
    this.#expectUnseenPredecessor(certificate, message, nowMs)

    // An unacceptable message is authentic, but fails another check, such as the application's
    // schema. We have recorded it above like any other, so that it is not reported as missing.
    if (verdict === 'unacceptable') {
      this.#store.markUnacceptable(id)
      return this.#drop('malformed')
    }

    if (isNewContent) {
      this.#emit({ kind: 'deliver', certificate, message, from, value })
    }

    // Even repeated content is passed on, because others may have received neither copy.
    this.#propagate(check, nowMs)
  }

  #tryChargeNeighbourRate({ certificate, message }: MessageCheck, nowMs: number): boolean {
    const cost = messageCost(message)
    return this.#neighbourRate.take(certificate.peer, message, cost, nowMs).ok
  }

  /** Records a message with a new id. It is a duplicate if we may have had it under another id. */
  #recordContent({ peer }: Certificate, message: TopicMessage, nowMs: number): 'new' | 'duplicate' {
    const originalId = readOriginalId(message)

    // A redated copy came first. This is either the original, or yet another copy.
    if (this.#redatedIds.has(`${peer} ${originalId ?? message.id}`)) {
      return 'duplicate'
    }

    return originalId === undefined ? 'new' : this.#recordRedated(peer, originalId, nowMs)
  }

  #recordRedated(peer: string, originalId: string, nowMs: number): 'new' | 'duplicate' {
    this.#redatedIds.set(`${peer} ${originalId}`, true)

    // This copy fills the gap that the original left, provided that both have the same publisher.
    const originalPublisher = this.#certificates.get(extractCertificateId(originalId))?.peer
    if (originalPublisher === peer) {
      this.#continuity.markFound(originalId)
    }

    if (!this.#store.mayHaveSeen(originalId)) {
      return 'new'
    }

    // If the original is too old for us to know whether we delivered it, we drop the copy so as not
    // to deliver twice. The message may then be lost, which we must report.
    if (!this.#store.hasSeen(originalId)) {
      this.#continuity.scheduleLossReport(nowMs)
    }

    return 'duplicate'
  }

  /** Starts to wait for the predecessor, unless we have seen it or a redated copy of it. */
  #expectUnseenPredecessor({ peer }: Certificate, message: TopicMessage, nowMs: number): void {
    const id = readPreviousId(message)
    if (id === undefined || this.#store.mayHaveSeen(id)) {
      return
    }

    if (!this.#redatedIds.has(`${peer} ${id}`)) {
      this.#continuity.expectPredecessor(id, this.#clock.sentAtMs(id, nowMs), nowMs)
    }
  }

  /** Offers a valid message to the relay and the neighbours that may lack it. */
  #propagate(check: MessageCheck, nowMs: number): void {
    const { from, certificate, message, isFlooded } = check
    const { id } = message
    const isFromPublisher = this.#mesh.neighbours.get(from)?.peer === certificate.peer

    // A neighbour has delivered it, although the relay should have been first.
    const isRepair = from !== RELAY && !isFlooded && !isFromPublisher

    // The relay owes us every message that was sent while we were connected to it. If it does not
    // deliver this one shortly, we conclude that it is losing messages.
    const isOwedByRelay =
      isRepair && this.#mesh.isRelayConnected && this.#clock.isSinceConnection(id, nowMs)
    if (isOwedByRelay) {
      this.#mesh.expectFromRelay(id, nowMs)
    }

    if (isFlooded && isFromPublisher) {
      this.#submitForNeighbour(certificate, message, nowMs)
    }

    this.#mesh.forward(from, message, { isFlooded, isRepair }, nowMs)
    this.#mesh.considerProbe(message, nowMs)
  }

  /**
   * Sends a neighbour's message to our own relay, because the neighbour's relay may not have it.
   */
  #submitForNeighbour(certificate: Certificate, message: TopicMessage, nowMs: number): void {
    // The publisher already sends critical messages through both the relay and the links.
    if (!this.#mesh.isRelayConnected || message.priority === 'critical') {
      return
    }

    const cost = messageCost(certificate) + messageCost(message)
    if (this.#submitLimiter.take(rateFor(SUBMIT_RATE, message), cost, nowMs).ok) {
      const frames = [
        { kind: 'certificate', certificate },
        { kind: 'message', message },
      ] as const
      this.#emit({ kind: 'send', to: RELAY, frames })
    }
  }

  #drop(reason: string): void {
    this.#emit({ kind: 'drop', reason })
  }
}
