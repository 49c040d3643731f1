// The state machine of one subscriber of a topic, hosted by client/topics/subscription.ts. Normally
// the relay delivers every message. Neighbours also announce the ids of their messages to each
// other, so that they can fetch whatever the relay failed to deliver.
//
// The *relay* is the Durable Object that distributes the topic, and *neighbours* are the
// subscribers to which we have direct links. A message is verified with its publisher's
// certificate, which travels separately. The host does the cryptography: we emit a check, and it
// answers with `checked`.
//
// This file routes each input to the part that handles it, and handles the relay's frames itself.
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
// 6. On an edge that requires tokens, a linked peer is a neighbour only while it can show the
//    edge's *permit* to read the topic (permits.ts).
//
// Timers run on the host's monotonic clock. Only the timestamps in message ids are on the edge's
// clock, which we learn from the *welcome*, the relay's first frame on each socket.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
import type { TopicFrame } from '../frames.ts'
import type { TopicMessage } from '../message.ts'
import { Certificates } from './certificates.ts'
import { Confirmations } from './confirmations.ts'
import { Continuity } from './continuity.ts'
import { TopicClock } from './edge-clock.ts'
import { Forwarder } from './forwarder.ts'
import type { GossipSettings } from './limits.ts'
import { Mode } from './mode.ts'
import type { Neighbour } from './neighbour.ts'
import { NeighbourFrames } from './neighbour-frames.ts'
import { PublisherOutbox } from './outbox.ts'
import { Permits } from './permits.ts'
import { Prober } from './prober.ts'
import { MessageStore } from './store.ts'
import { type GossipEffect, type GossipInput, RELAY } from './types.ts'
import { Verdicts } from './verdicts.ts'
import { Wants } from './wants.ts'

export interface GossipOptions {
  readonly settings: GossipSettings
  readonly random: Random
}

export class Gossip implements Machine<GossipInput, GossipEffect> {
  readonly #clock = new TopicClock()
  readonly #neighbours = new Map<string, Neighbour>()
  /** Decides which of the linked peers are neighbours. */
  readonly #permits: Permits
  /** Remembers which messages we have seen, and caches recent ones. */
  readonly #store: MessageStore
  /** Caches verified certificates, and holds the messages whose certificate has not arrived yet. */
  readonly #certificates: Certificates
  /** Fetches from neighbours what they have announced and we lack. */
  readonly #wants: Wants
  /** Sends our own messages, until the relay has accepted them. */
  readonly #outbox: PublisherOutbox
  /** Requests replays from the relay, and detects lost messages. */
  readonly #continuity: Continuity
  /** Asks neighbours whether they have our message, if the application wants to know. */
  readonly #confirmations: Confirmations
  /** Passes messages on to our neighbours. */
  readonly #forwarder: Forwarder
  /** Tests the neighbours now and then, by requesting a message that we already have. */
  readonly #prober: Prober
  /** Watches the relay's health, to decide whether we want ids or full messages from neighbours. */
  readonly #mode: Mode
  /** Handles what neighbours send. */
  readonly #neighbourFrames: NeighbourFrames
  /** Delivers and propagates a message once the host has verified it. */
  readonly #verdicts: Verdicts
  /** The key with which the edge endorses publishers, as of the latest welcome. */
  #edgeKey: Uint8Array = NO_BYTES
  #effects: GossipEffect[] = []
  readonly #emit = (effect: GossipEffect): void => {
    this.#effects.push(effect)
  }

  constructor({ settings, random }: GossipOptions) {
    this.#store = new MessageStore(settings.cacheBytesMax)
    this.#wants = new Wants(settings, this.#emit)
    this.#certificates = new Certificates(this.#wants, this.#emit)
    this.#continuity = new Continuity(this.#emit)

    const shared = {
      settings,
      random,
      neighbours: this.#neighbours,
      store: this.#store,
      emit: this.#emit,
    }
    this.#mode = new Mode({ ...shared, isRelayConnected: () => this.#outbox.isRelayConnected })
    this.#permits = new Permits({ ...shared, mode: this.#mode })
    this.#confirmations = new Confirmations(shared)
    this.#forwarder = new Forwarder(shared)
    this.#prober = new Prober({ ...shared, wants: this.#wants })

    this.#outbox = new PublisherOutbox({
      settings,
      neighbours: this.#neighbours,
      emit: this.#emit,
      getCertificate: (certificateId) => this.#certificates.get(certificateId),
      edgeTime: (nowMs) => this.edgeTime(nowMs),
      forwarder: this.#forwarder,
    })

    this.#neighbourFrames = new NeighbourFrames({
      ...shared,
      clock: this.#clock,
      mode: this.#mode,
      wants: this.#wants,
      certificates: this.#certificates,
      outbox: this.#outbox,
      confirmations: this.#confirmations,
    })

    this.#verdicts = new Verdicts({
      ...shared,
      clock: this.#clock,
      mode: this.#mode,
      wants: this.#wants,
      certificates: this.#certificates,
      outbox: this.#outbox,
      continuity: this.#continuity,
      forwarder: this.#forwarder,
      prober: this.#prober,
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
    return this.#store.mayHaveSeen(id)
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
          } else if (frame.kind === 'permit' || frame.kind === 'wantPermit') {
            this.#permits.receive(input.from, frame, nowMs)
          } else {
            this.#neighbourFrames.receive(input.from, frame, nowMs)
          }
        }

        return

      case 'checked':
        return this.#verdicts.receive(input, nowMs)

      case 'permitChecked':
        if (!input.isValid) {
          return this.#emit({ kind: 'drop', reason: 'not-allowed' })
        }
        return this.#permits.onVerified(input.check, nowMs)

      case 'linked':
        return this.#permits.onLinked(input.neighbour, input.peer, nowMs)

      case 'unlinked':
        return this.#permits.onUnlinked(input.neighbour)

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
        if (this.#certificates.get(input.certificate.id) === undefined) {
          this.#certificates.addVerified(input.certificate)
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
      case 'duplicate':
        return this.#outbox.onAccepted(frame.id, nowMs)
      case 'refused':
        return this.#outbox.onRefused(frame, nowMs)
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
        return this.#permits.onOwnPermit(frame.permit)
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
    this.#mode.onRelayDelivered(id)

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
   * An edge that requires tokens signs each certificate and permit with its own key. If that has
   * changed, we forget them so that they are verified again. We keep only the certificates of our
   * own pending messages.
   */
  #setEdgeKey(edgeKey: Uint8Array, edgeMs: number, nowMs: number): void {
    if (!equalBytes(edgeKey, this.#edgeKey)) {
      this.#edgeKey = edgeKey
      this.#certificates.keepOnly(this.#outbox.certificateIds)
      this.#permits.reset({ arePermitsRequired: edgeKey.length > 0, edgeMs }, nowMs)
    }
  }

  #onWelcome(edgeMs: number, nowMs: number): void {
    const isFirst = !this.#clock.hasBeenSet
    const clockAdjustmentMs = this.#clock.synchronize(edgeMs, nowMs)

    if (isFirst) {
      this.#prober.start(nowMs)
    } else {
      this.#mode.onRelayReconnected(nowMs)
    }

    this.#continuity.onWelcome(edgeMs, clockAdjustmentMs, nowMs)
    this.#certificates.repeatRelayRequests()
    this.#outbox.onRelayConnected()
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
}
