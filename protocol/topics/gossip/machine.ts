// The state machine of one subscriber of a topic, hosted by client/topics/subscription.ts. Normally
// the relay delivers every message. Neighbours also announce the ids of their messages to each
// other, so that they can fetch whatever the relay failed to deliver.
//
// The *relay* is the Durable Object that distributes the topic, and *neighbours* are the
// subscribers to which we have direct links. A message is verified with its publisher's key, which
// travels separately. The host does the cryptography: we emit a `Check`, and it answers with
// `checked`.
//
// This file follows a message from the relay to the application. neighbour-frames.ts handles what
// neighbours send, outbox.ts sends our own messages, and forwarder.ts passes on those of others.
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
//
// Timers run on the host's monotonic clock. Only the timestamps in message ids are on the edge's
// clock, which we learn from the *welcome*, the relay's first frame on each socket.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate } from '../../core/base/token-bucket.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
import { FairRate } from '../fair-rate.ts'
import type { TopicFrame } from '../frames.ts'
import { isKeyValidAt, messageCost, rateFor } from '../limits.ts'
import { messageTimeMs, type PublisherKey, type TopicMessage } from '../message.ts'
import { Confirmations } from './confirmations.ts'
import { Continuity } from './continuity.ts'
import { TopicClock } from './edge-clock.ts'
import { Forwarder } from './forwarder.ts'
import { type GossipSettings, MESH_RATE } from './limits.ts'
import { Mode } from './mode.ts'
import { Neighbour } from './neighbour.ts'
import { NeighbourFrames } from './neighbour-frames.ts'
import { Outbox } from './outbox.ts'
import { Prober } from './prober.ts'
import { PublisherKeys } from './publisher-keys.ts'
import { References } from './references.ts'
import { MessageStore } from './store.ts'
import { type GossipEffect, type GossipInput, type MessageCheck, RELAY } from './types.ts'
import { Wants } from './wants.ts'

/**
 * Limits how many messages a subscriber submits to the relay on behalf of its neighbours. Messages
 * beyond this limit are only forwarded to other neighbours.
 */
const SUBMIT_RATE: Rate = { perSecond: 6, burst: 36 }

export interface GossipOptions {
  readonly settings: GossipSettings
  readonly random: Random
}

export class Gossip implements Machine<GossipInput, GossipEffect> {
  readonly #clock = new TopicClock()
  readonly #neighbours = new Map<string, Neighbour>()
  readonly #store: MessageStore
  /** Limits the messages whose first copy arrives from a neighbour. */
  readonly #meshRate = new FairRate(MESH_RATE)
  readonly #publisherKeys: PublisherKeys
  readonly #wants: Wants
  readonly #outbox: Outbox
  readonly #continuity: Continuity
  readonly #confirmations: Confirmations
  readonly #forwarder: Forwarder
  readonly #prober: Prober
  readonly #references: References
  readonly #mode: Mode
  readonly #neighbourFrames: NeighbourFrames
  /** The key with which the edge endorses publishers, as of the latest welcome. */
  #edgeKey: Uint8Array = NO_BYTES
  readonly #submitLimiter = new RateLimiter()
  #effects: GossipEffect[] = []
  readonly #emit = (effect: GossipEffect): void => {
    this.#effects.push(effect)
  }

  constructor({ settings, random }: GossipOptions) {
    this.#store = new MessageStore(settings.cacheBytesMax)
    this.#wants = new Wants(settings, this.#emit)
    this.#publisherKeys = new PublisherKeys(this.#wants, this.#emit)
    this.#continuity = new Continuity(this.#emit)

    const shared = {
      settings,
      random,
      neighbours: this.#neighbours,
      store: this.#store,
      emit: this.#emit,
    }
    this.#mode = new Mode({ ...shared, isRelayConnected: () => this.#outbox.isRelayConnected })
    this.#confirmations = new Confirmations(shared)
    this.#forwarder = new Forwarder(shared)
    this.#prober = new Prober({ ...shared, wants: this.#wants })
    this.#references = new References({
      clock: this.#clock,
      store: this.#store,
      publisherKeys: this.#publisherKeys,
      continuity: this.#continuity,
    })

    this.#outbox = new Outbox({
      settings,
      neighbours: this.#neighbours,
      emit: this.#emit,
      getPublisherKey: (session) => this.#publisherKeys.get(session),
      edgeTime: (nowMs) => this.edgeTime(nowMs),
      forwarder: this.#forwarder,
    })

    this.#neighbourFrames = new NeighbourFrames({
      ...shared,
      clock: this.#clock,
      mode: this.#mode,
      wants: this.#wants,
      publisherKeys: this.#publisherKeys,
      outbox: this.#outbox,
      confirmations: this.#confirmations,
    })
  }

  /** True while we ask our neighbours to push full messages, instead of only announcing ids. */
  get wantsBodies(): boolean {
    return this.#mode.wantsBodies
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      this.#mode.wakeAtMs,
      this.#forwarder.wakeAtMs,
      this.#prober.wakeAtMs,
      this.#wants.wakeAtMs,
      this.#outbox.wakeAtMs,
      this.#continuity.wakeAtMs,
      this.#confirmations.wakeAtMs,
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
    return this.#store.has(id)
  }

  receive(input: GossipInput, nowMs: number): readonly GossipEffect[] {
    this.#handle(input, nowMs)
    this.#wake(nowMs)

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
          } else {
            this.#neighbourFrames.receive(input.from, frame, nowMs)
          }
        }

        return

      case 'checked':
        return this.#onChecked(input, nowMs)

      case 'linked':
        this.#neighbours.set(input.neighbour, new Neighbour(input.peer, nowMs))
        return this.#send(input.neighbour, this.#mode.toFrame('hello'))

      case 'unlinked':
        this.#neighbours.delete(input.neighbour)
        return

      case 'relayLost':
        this.#mode.onRelayLost()
        this.#continuity.onInterrupted()
        return this.#outbox.onRelayLost()

      case 'pong':
        return this.#continuity.recordPong(this.edgeTime(input.pingedAtMs))

      case 'edgeSwitched':
        return this.#continuity.onEdgeSwitched()

      case 'forwardingChanged':
        return this.#mode.setForwarding(input)

      case 'publish':
        if (this.#publisherKeys.get(input.publisherKey.session) === undefined) {
          this.#publisherKeys.add(input.publisherKey)
        }

        this.#store.markSeen(input.message.id, this.edgeTime(nowMs))
        return this.#outbox.publish(input.message, nowMs)

      case 'collectConfirmations':
        return this.#confirmations.collect(input.id, input.needed, nowMs)

      case 'cancel':
        this.#confirmations.cancel(input.id)
        return this.#outbox.cancel(input.id)
    }
  }

  // ---- frames from the relay --------------------------------------------------------------------

  #onRelayFrame(frame: TopicFrame, nowMs: number): void {
    switch (frame.kind) {
      case 'message':
        return this.#onRelayedMessage(frame.message, nowMs)
      case 'have':
        // The relay already had these messages of ours, which we sent again.
        for (const id of frame.ids) {
          this.#outbox.onAccepted(id, nowMs)
        }
        return
      case 'refused':
        return this.#outbox.onRefused(frame, nowMs)
      case 'publisherKey':
        return this.#publisherKeys.receiveKey(RELAY, frame.publisherKey, nowMs)
      case 'wantPublisherKey':
        return this.#outbox.resendPublisherKey(nowMs)
      case 'size':
        return this.#outbox.setTopicSize(frame.size)
      case 'welcome':
        this.#setEdgeKey(frame.edgeKey)
        return this.#onWelcome(frame.nowMs, nowMs)
      case 'replayed':
        return this.#continuity.onReplayEnded(nowMs)
      case 'missed':
        return this.#continuity.reportLoss(nowMs)
    }
  }

  /**
   * Has a message from the relay verified, unless it is a duplicate or its timestamp is
   * implausible.
   */
  #onRelayedMessage(message: TopicMessage, nowMs: number): void {
    const { id, session, isReliable } = message
    const edgeMs = this.edgeTime(nowMs)
    const isTimely = this.#clock.isTimely(id, nowMs)
    this.#mode.onRelayDelivered(id)

    if (isTimely) {
      this.#continuity.recordRelayedMessage(Math.min(messageTimeMs(id, edgeMs), edgeMs))
    }

    // We have seen the message. If it is our own, this copy is how the relay says that it has
    // accepted it.
    if (this.#store.has(id)) {
      return this.#outbox.onAccepted(id, nowMs)
    }

    // A message that we cannot verify now counts as missing until a copy has been verified.
    const canVerifyNow = isTimely && this.#publisherKeys.get(session) !== undefined
    if (isReliable && !canVerifyNow) {
      this.#continuity.expect(id, nowMs)
    }

    if (isTimely) {
      return this.#publisherKeys.checkMessage({ from: RELAY, message, isUnrelayed: false }, nowMs)
    }

    this.#emit({ kind: 'drop', reason: 'stale' })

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
   * An edge that requires tokens endorses each publisher key with its own key. If that has changed,
   * we forget the cached publisher keys so that they are verified again. We keep only those of our
   * own pending messages.
   */
  #setEdgeKey(edgeKey: Uint8Array): void {
    if (!equalBytes(edgeKey, this.#edgeKey)) {
      this.#edgeKey = edgeKey
      this.#publisherKeys.keepOnly(this.#outbox.sessions)
    }
  }

  #onWelcome(edgeMs: number, nowMs: number): void {
    const isFirst = !this.#clock.hasBeenSet
    const stepMs = this.#clock.synchronize(edgeMs, nowMs)

    if (isFirst) {
      this.#prober.start(nowMs)
    } else {
      this.#mode.onRelayReconnected(nowMs)
    }

    this.#continuity.onWelcome(edgeMs, stepMs, nowMs)
    this.#publisherKeys.repeatRelayRequests()
    this.#outbox.onRelayConnected()
  }

  // ---- verified messages ------------------------------------------------------------------------

  /** Acts on the host's verdict: caches a valid key, or delivers and propagates a valid message. */
  #onChecked(input: Extract<GossipInput, { kind: 'checked' }>, nowMs: number): void {
    const { check, verdict, value } = input
    const { from, publisherKey } = check

    if (verdict === 'forged') {
      this.#emit({ kind: 'drop', reason: 'signature' })
      if (from !== RELAY) {
        this.#emit({ kind: 'conduct', neighbour: from, conduct: 'forged' })
      }
      return
    }

    if (check.kind === 'checkKey') {
      if (verdict === 'valid') {
        this.#publisherKeys.add(publisherKey)
      } else {
        this.#emit({ kind: 'drop', reason: 'not-allowed' })
      }
      return
    }

    const { message } = check
    if (!this.#admit(from, publisherKey, message, nowMs)) {
      return
    }

    const { id } = message
    this.#store.markSeen(id, this.edgeTime(nowMs))
    this.#wants.markFound(id)
    this.#continuity.markFound(id)

    const isFirstCopy = this.#references.recordCopy(publisherKey, message, nowMs)
    this.#references.checkPredecessor(publisherKey, message, nowMs)

    // An unacceptable message is authentic, but fails another check, such as the application's
    // schema. We have recorded it above like any other, so that it is not reported as missing.
    if (verdict === 'unacceptable') {
      this.#store.markUnacceptable(id)
      return this.#emit({ kind: 'drop', reason: 'malformed' })
    }

    if (isFirstCopy) {
      this.#emit({ kind: 'deliver', publisherKey, message, from, value })
    }

    this.#propagate(check, nowMs)
  }

  /** Returns true if a message is new, within its key's lifetime, and within the rate limit. */
  #admit(from: string, publisherKey: PublisherKey, message: TopicMessage, nowMs: number): boolean {
    const { id } = message
    if (from === RELAY) {
      this.#mode.onRelayDelivered(id)
    }

    if (this.#store.has(id)) {
      return false
    }

    if (!isKeyValidAt(publisherKey, this.#clock.sentAtMs(id, nowMs))) {
      this.#emit({ kind: 'drop', reason: 'stale' })
      return false
    }

    // The relay has already applied its own rate limit.
    if (from === RELAY) {
      return true
    }

    const charge = this.#meshRate.take(publisherKey.peer, message, messageCost(message), nowMs)
    if (!charge.ok) {
      if (message.isReliable) {
        this.#continuity.expect(id, nowMs)
      }

      this.#emit({ kind: 'drop', reason: 'rate-limited' })
      return false
    }

    return true
  }

  /** Offers a valid message to the relay and the neighbours that may lack it. */
  #propagate(check: MessageCheck, nowMs: number): void {
    const { from, publisherKey, message, isUnrelayed } = check
    const { id } = message
    const isFromPublisher = this.#neighbours.get(from)?.peer === publisherKey.peer

    // A *repair* is a message that a neighbour delivered although the relay should have been first.
    // If the relay has not delivered it too within `gapMs`, we conclude that it is losing messages.
    const isRepair = from !== RELAY && !isUnrelayed && !isFromPublisher
    if (isRepair && this.#outbox.isRelayConnected && this.#clock.isSinceConnection(id, nowMs)) {
      this.#mode.expectFromRelay(id, nowMs)
    }

    // An *unrelayed* message is one that the relay might not have received.
    if (isUnrelayed && isFromPublisher) {
      this.#submitForNeighbour(publisherKey, message, nowMs)
    }

    if (this.#mode.isForwarder) {
      this.#forwarder.forward(from, message, { isUnrelayed, isRepair }, nowMs)
    }

    this.#prober.consider(message, nowMs)
  }

  /**
   * Sends a neighbour's message to our own relay, because the neighbour's relay may not have it.
   */
  #submitForNeighbour(publisherKey: PublisherKey, message: TopicMessage, nowMs: number): void {
    // The publisher already sends critical messages through both the relay and the links.
    if (!this.#outbox.isRelayConnected || message.priority === 'critical') {
      return
    }

    const cost = messageCost(publisherKey) + messageCost(message)
    if (this.#submitLimiter.take(rateFor(SUBMIT_RATE, message), cost, nowMs).ok) {
      this.#send(RELAY, { kind: 'publisherKey', publisherKey }, { kind: 'message', message })
    }
  }

  // ---- timers -----------------------------------------------------------------------------------

  #wake(nowMs: number): void {
    this.#wants.wake(nowMs)
    this.#outbox.wake(nowMs)
    this.#continuity.wake(nowMs)
    this.#confirmations.wake(nowMs)
    this.#forwarder.wake(nowMs)
    this.#prober.wake(nowMs)
    this.#mode.wake(nowMs)
  }

  #send(to: string, ...frames: readonly TopicFrame[]): void {
    this.#emit({ kind: 'send', to, frames })
  }
}
