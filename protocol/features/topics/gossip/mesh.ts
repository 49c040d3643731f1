// A subscriber's side of its direct links: which linked peers are its neighbours, what it asks of
// them, and what it passes on to them. machine.ts handles the frames that they send.
//
// On an edge that requires tokens, a linked peer is a neighbour only while it has shown a current
// permit, so a user who loses access cannot go on reading over direct links. Nobody gets a new
// permit during an outage, which is when the links matter most. We therefore do not compare a
// permit's expiry with the clock, but with the time at which *our own* was issued. The edge was
// issuing permits then, so a peer that still had access would have renewed in time. An accepted
// socket proves less, because the edge accepts it before it has checked our access.
//
// Most neighbours get every message from their relay, so we usually just announce its id, and they
// request what they have missed. We push the whole message to a neighbour that has asked for that
// (`wantsBodies`), and to all neighbours if it is flooded. We ask the same of them while our own
// relay is down or loses messages, until it has worked for `stableMs` again.

import type { Random } from '../../../core/base/machine-interface.ts'
import { type Rate, RateLimiter } from '../../../core/base/token-bucket.ts'
import { NEVER } from '../../../core/base/units.ts'
import { idFrames, type TopicFrame } from '../frames.ts'
import type { Permit, TopicMessage } from '../message.ts'
import type { GossipSettings } from './limits.ts'
import type { MessageStore } from './store.ts'
import type { Emit, GossipOptions, PermitCheck } from './types.ts'
import type { Wants } from './wants.ts'

/** Limits how often one peer can make us verify its permit, or send ours. */
const PERMIT_RATE: Rate = { perSecond: 4, burst: 20 }
/** The size of the largest message that a probe requests. */
const PROBE_BYTES_MAX = 4_096
/** How long a probe waits after its message has arrived, so that the neighbours have it too. */
const PROBE_DELAY_MS = 5_000
/** A neighbour is probed only if its link is older than this. */
const LINK_AGE_MIN_MS = 2 * PROBE_DELAY_MS

type PermitFrame = Extract<TopicFrame, { kind: 'permit' | 'wantPermit' }>

interface NewEdgeKey {
  readonly arePermitsRequired: boolean
  /** The edge's time when it told us the key. */
  readonly edgeMs: number
}

interface LinkedPeer {
  readonly peer: string
  readonly limiter: RateLimiter
  /** The expiry of the peer's newest verified permit, or 0 if it has shown none. */
  permittedUntilMs: number
}

export interface Neighbour {
  readonly peer: string
  readonly linkedAtMs: number
  /** Limits the work that the neighbour's frames may cause. */
  readonly limiter: RateLimiter
  /** Undefined until the neighbour has told us. */
  mode?: { readonly wantsBodies: boolean; readonly isForwarder: boolean }
}

interface ForwardOptions {
  readonly isFlooded: boolean
  /** True if a neighbour delivered the message before our relay did. */
  readonly isRepair: boolean
}

export class Mesh {
  readonly #settings: GossipSettings
  readonly #random: Random
  readonly #store: MessageStore
  readonly #wants: Wants
  readonly #emit: Emit

  /** All linked peers, and those of them that are neighbours, by connection id. */
  readonly #linked = new Map<string, LinkedPeer>()
  readonly #neighbours = new Map<string, Neighbour>()
  #arePermitsRequired = false
  #ownPermit: Permit | undefined
  /** The edge's time when it issued our permit. Until we have one, when it told us its key. */
  #admittedAtMs = 0

  #isRelayConnected = false
  #wantsBodies = false
  #isForwarder = true
  /** When the relay will have worked for long enough that we can stop asking for full messages. */
  #stableAtMs = NEVER
  /**
   * Messages that a neighbour delivered first, each with the deadline for the relay to deliver it
   * too. The entries are ordered by deadline.
   */
  readonly #relayDeadlines = new Map<string, number>()

  /** The ids for the next heartbeat, each with the neighbours that already have the message. */
  readonly #unannounced = new Map<string, Set<string>>()
  #heartbeatAtMs = NEVER

  /** The message that we are going to request in a probe, and when. */
  #probe: { readonly id: string; readonly atMs: number } | undefined
  /** No probe is planned before this time. The first suitable message after it is used. */
  #probesPausedUntilMs = NEVER

  constructor({ settings, random }: GossipOptions, store: MessageStore, wants: Wants, emit: Emit) {
    this.#settings = settings
    this.#random = random
    this.#store = store
    this.#wants = wants
    this.#emit = emit
  }

  get neighbours(): ReadonlyMap<string, Neighbour> {
    return this.#neighbours
  }

  get wakeAtMs(): number {
    const [relayDeadlineMs = NEVER] = this.#relayDeadlines.values()
    const probeAtMs = this.#probe?.atMs ?? NEVER

    return Math.min(this.#heartbeatAtMs, probeAtMs, relayDeadlineMs, this.#stableAtMs)
  }

  wake(nowMs: number): void {
    this.#sendHeartbeatIfDue(nowMs)
    this.#probeIfDue(nowMs)
    this.#reviewRelay(nowMs)
  }

  /** Does nothing if there are no frames. */
  send(to: string, ...frames: readonly TopicFrame[]): void {
    if (frames.length > 0) {
      this.#emit({ kind: 'send', to, frames })
    }
  }

  #sendToAll(frame: TopicFrame): void {
    for (const to of this.#neighbours.keys()) {
      this.send(to, frame)
    }
  }

  // ---- who is a neighbour -----------------------------------------------------------------------

  /** Starts over, because the edge's signing key has changed and earlier permits are worthless. */
  resetPermits({ arePermitsRequired, edgeMs }: NewEdgeKey, nowMs: number): void {
    this.#arePermitsRequired = arePermitsRequired
    this.#ownPermit = undefined
    this.#admittedAtMs = edgeMs

    for (const [connectionId, { peer }] of [...this.#linked]) {
      this.onLinked(connectionId, peer, nowMs)
    }
  }

  /** Shows our new permit to all linked peers, and drops the neighbours whose own has expired. */
  onOwnPermit(permit: Permit): void {
    this.#ownPermit = permit
    this.#admittedAtMs = permit.issuedAtMs

    for (const [connectionId, linked] of this.#linked) {
      if (!this.#isPermitted(linked)) {
        this.#neighbours.delete(connectionId)
      }

      this.#showOwnPermit(connectionId)
    }
  }

  onLinked(connectionId: string, peer: string, nowMs: number): void {
    // A permit that was shown on an earlier link does not carry over.
    this.onUnlinked(connectionId)
    this.#linked.set(connectionId, { peer, limiter: new RateLimiter(), permittedUntilMs: 0 })

    if (!this.#arePermitsRequired) {
      return this.#addNeighbour(connectionId, peer, nowMs)
    }

    // The peer may have shown its permit before we were listening, so we ask for it.
    this.#showOwnPermit(connectionId)
    this.send(connectionId, { kind: 'wantPermit' })
  }

  onUnlinked(connectionId: string): void {
    this.#linked.delete(connectionId)
    this.#neighbours.delete(connectionId)
  }

  onPermitFrame(from: string, frame: PermitFrame, nowMs: number): void {
    const linked = this.#linked.get(from)
    if (linked === undefined || !this.#arePermitsRequired) {
      return
    }

    if (!linked.limiter.take(PERMIT_RATE, 1, nowMs).ok) {
      return this.#emit({ kind: 'drop', reason: 'rate-limited' })
    }

    if (frame.kind === 'wantPermit') {
      return this.#showOwnPermit(from)
    }

    const { permit } = frame
    if (permit.expiresAtMs > linked.permittedUntilMs) {
      this.#emit({ kind: 'checkPermit', from, peer: linked.peer, permit })
    }
  }

  /** Handles a permit whose signature has been verified. */
  onPermitVerified({ from, peer, permit }: PermitCheck, nowMs: number): void {
    // The link may have been closed or replaced during the check.
    const linked = this.#linked.get(from)
    if (linked?.peer !== peer) {
      return
    }

    linked.permittedUntilMs = Math.max(linked.permittedUntilMs, permit.expiresAtMs)

    if (this.#isPermitted(linked) && !this.#neighbours.has(from)) {
      this.#addNeighbour(from, peer, nowMs)
    }
  }

  #isPermitted({ permittedUntilMs }: LinkedPeer): boolean {
    return !this.#arePermitsRequired || permittedUntilMs > this.#admittedAtMs
  }

  /** The greeting makes both sides announce their recent messages, so that they catch up. */
  #addNeighbour(connectionId: string, peer: string, nowMs: number): void {
    this.#neighbours.set(connectionId, { peer, linkedAtMs: nowMs, limiter: new RateLimiter() })
    this.send(connectionId, this.toModeFrame('hello'))
  }

  #showOwnPermit(to: string): void {
    if (this.#ownPermit !== undefined) {
      this.send(to, { kind: 'permit', permit: this.#ownPermit })
    }
  }

  // ---- what we ask of our neighbours ------------------------------------------------------------

  /** True while we ask our neighbours to push full messages. */
  get wantsBodies(): boolean {
    return this.#wantsBodies
  }

  get isRelayConnected(): boolean {
    return this.#isRelayConnected
  }

  /**
   * Returns the frame that tells a neighbour our mode: `hello` on a new link, and `mode` after a
   * change.
   */
  toModeFrame(kind: 'hello' | 'mode'): TopicFrame {
    return { kind, wantsBodies: this.#wantsBodies, isForwarder: this.#isForwarder }
  }

  onRelayLost(): void {
    this.#isRelayConnected = false
    this.#stableAtMs = NEVER
    this.#setWantsBodies(true)
  }

  onRelayConnected({ isFirstTime }: { isFirstTime: boolean }, nowMs: number): void {
    this.#isRelayConnected = true

    if (isFirstTime) {
      // The first probe has a random delay, so that the subscribers do not all probe at once.
      this.#probesPausedUntilMs = nowMs + this.#random() * this.#settings.probeMs
    } else {
      this.#stableAtMs = nowMs + this.#settings.stableMs
    }
  }

  /** Gives the relay `gapMs` to deliver a message that a neighbour has delivered first. */
  expectFromRelay(id: string, nowMs: number): void {
    this.#relayDeadlines.set(id, nowMs + this.#settings.gapMs)
  }

  onRelayDelivered(id: string): void {
    this.#relayDeadlines.delete(id)
  }

  #reviewRelay(nowMs: number): void {
    for (const [id, deadlineMs] of this.#relayDeadlines) {
      if (deadlineMs > nowMs) {
        break
      }

      // The relay has lost this message.
      this.#relayDeadlines.delete(id)

      if (this.#isRelayConnected) {
        this.#stableAtMs = nowMs + this.#settings.stableMs
      }

      this.#setWantsBodies(true)
    }

    if (nowMs >= this.#stableAtMs) {
      this.#stableAtMs = NEVER
      this.#setWantsBodies(false)
    }
  }

  /** Some devices, such as phones, do not forward messages for others. */
  setForwarding(isForwarder: boolean): void {
    if (isForwarder !== this.#isForwarder) {
      this.#isForwarder = isForwarder
      this.#sendToAll(this.toModeFrame('mode'))
    }
  }

  #setWantsBodies(wantsBodies: boolean): void {
    if (wantsBodies !== this.#wantsBodies) {
      this.#wantsBodies = wantsBodies
      this.#sendToAll(this.toModeFrame('mode'))
    }
  }

  // ---- what we pass on --------------------------------------------------------------------------

  /** Pushes or announces a verified message to every neighbour except the one that it came from. */
  forward(
    from: string,
    message: TopicMessage,
    { isFlooded, isRepair }: ForwardOptions,
    nowMs: number,
  ): void {
    if (!this.#isForwarder) {
      return
    }

    const holders = new Set([from])
    for (const [to, { mode }] of this.#neighbours) {
      if (to !== from && (mode?.wantsBodies || isFlooded)) {
        holders.add(to)
        this.send(to, { kind: isFlooded ? 'flood' : 'message', message })
      }
    }

    // Only reliable messages are announced, and cached for the neighbours that then request them.
    if (!message.isReliable) {
      return
    }

    this.#store.cache(message)
    this.#unannounced.set(message.id, holders)

    // If our relay missed the message, our neighbours' relays may have too. We announce it at once.
    const delayMs = isRepair ? 0 : this.#random() * this.#settings.heartbeatMs
    if (isRepair || this.#heartbeatAtMs === NEVER) {
      this.#heartbeatAtMs = nowMs + delayMs
    }
  }

  /** A neighbour that has announced these messages need not hear of them from us. */
  recordHolder(neighbour: string, ids: readonly string[]): void {
    for (const id of ids) {
      this.#unannounced.get(id)?.add(neighbour)
    }
  }

  /** Caches one of our own messages, and sends it to all neighbours in a frame of this kind. */
  pushOwnToAll(message: TopicMessage, kind: 'message' | 'flood'): void {
    if (message.isReliable) {
      this.#store.cache(message)
    }

    this.#sendToAll({ kind, message })
  }

  /**
   * Caches one of our own messages, and pushes it to the neighbours that want full messages. Does
   * nothing if the message is unreliable, or is already cached because it was pushed before.
   */
  pushOwnWhereWanted(message: TopicMessage): void {
    if (!message.isReliable || !this.#store.cache(message)) {
      return
    }

    for (const [to, { mode }] of this.#neighbours) {
      if (mode?.wantsBodies) {
        this.send(to, { kind: 'message', message })
      }
    }
  }

  #sendHeartbeatIfDue(nowMs: number): void {
    if (nowMs < this.#heartbeatAtMs) {
      return
    }

    const unannounced = [...this.#unannounced]
    this.#unannounced.clear()
    this.#heartbeatAtMs = NEVER

    for (const to of this.#neighbours.keys()) {
      const ids = unannounced.filter(([, holders]) => !holders.has(to)).map(([id]) => id)
      this.send(to, ...idFrames('have', ids))
    }
  }

  // ---- probes -----------------------------------------------------------------------------------

  /**
   * Plans to request this verified message from our neighbours, if it suits and a probe is due.
   * While the relay delivers everything, we need nothing from them. Without probes, we would
   * discover one that drops messages only during an outage.
   */
  considerProbe(message: TopicMessage, nowMs: number): void {
    const isSuitable = message.isReliable && message.bytes.length <= PROBE_BYTES_MAX
    if (nowMs < this.#probesPausedUntilMs || !isSuitable) {
      return
    }

    // The message is cached so that the replies can be compared with it.
    this.#store.cache(message)
    this.#probe = { id: message.id, atMs: nowMs + PROBE_DELAY_MS }
    this.#probesPausedUntilMs = nowMs + this.#settings.probeMs
  }

  /** `Wants` waits for the answers, and rates each neighbour by whether it delivered in time. */
  #probeIfDue(nowMs: number): void {
    const probe = this.#probe
    if (probe === undefined || nowMs < probe.atMs) {
      return
    }

    for (const [to, { mode, linkedAtMs }] of this.#neighbours) {
      const isLinkOldEnough = nowMs > linkedAtMs + LINK_AGE_MIN_MS
      if (mode?.isForwarder && isLinkOldEnough) {
        this.#wants.request(to, [probe.id], nowMs)
      }
    }

    this.#probe = undefined
  }
}
