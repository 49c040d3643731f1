// Decides when each message and stream chunk may be sent. A request to send first waits for the
// limits that apply to its destination: our upload limit per peer, the receiver's download limit,
// and the pacer (pacer.ts). It then waits for the total upload bandwidth, which is divided among
// the kinds of traffic (the *shares*) in shares.ts. See ../README.md.
//
// Invariants
// 1. Each request to send is answered by exactly one `grant` effect.
// 2. A message can be refused in only two cases: if we are forwarding it for another peer, or if
//    the queue is full. A refused message does not count towards any limit.

import type { Machine } from '../../core/base/machine-interface.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import type { Share } from '../../core/base/traffic.ts'
import { LIVE_MS, SLOW_KBPS } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'
import { Pacer } from './pacer.ts'
import { type SendRequest, Shares } from './shares.ts'

/** Maximum number of messages that may wait for bandwidth. Further messages are refused. */
export const WAITING_MESSAGES_MAX = 10_000
/**
 * How often the per-peer forwarding limit is adjusted. The limit shrinks while the total forwarding
 * rate is high, and grows back while it is low.
 */
const ADAPT_MS = 5_000
const BUSY_ABOVE = 0.8
const BUSY_FACTOR = 0.8
const QUIET_BELOW = 0.5
const QUIET_FACTOR = 1.2
/** The queueing delay that bulk streams may add while they yield to live traffic. */
const QUEUE_DELAY_MS = 25
/** A link counts as high-latency above this round-trip time. */
const FAR_MS = 200
/**
 * On slow links and on high-latency links, messages are collected for this long and then sent
 * together.
 */
const SLOW_BATCH_MS = 100
const FAR_BATCH_MS = 20
/**
 * A paced stream sends chunks that take this long to transmit at its current rate. A chunk is never
 * smaller than one packet.
 */
const CHUNK_MS = 10
const CHUNK_BYTES_MIN = 1_000
/**
 * While data arrives, a receiver resends its limit at this interval, well before the sender would
 * stop yielding to its live traffic.
 */
const RESEND_LIMIT_MS = LIVE_MS / 3
/**
 * The download limit is divided only among peers that stream, or whose messages use more than this
 * fraction of it. Otherwise each line of a chat would halve the speed of a file.
 */
const BUSY_SENDER_FRACTION = 0.02
/** A link counts as slow for this long after it was congested. */
const SLOW_MS = 60_000
/** The per-peer forwarding limit never shrinks below this fraction of its setting. */
const FORWARD_FACTOR_MIN = 0.05
const KILOBIT_BYTES = 125
const UNLIMITED = Number.POSITIVE_INFINITY

interface BandwidthConfig {
  readonly settings: ConnectionSettings
  /** Returns true while this client is in a call, a game or a live stream. */
  readonly isLive: () => boolean
  readonly getRoundTripMs: (peer: string) => number | undefined
}

/** What a receiver asks of a sender: to let bulk streams yield, and to keep to a rate. */
export interface Limit {
  readonly isLive: boolean
  readonly kbps: number
}

export type BandwidthInput =
  | ({ readonly kind: 'message'; readonly forOthers: boolean } & SendRequest)
  /**
   * A fragment that is waiting in a link's queue. It is neither batched nor refused, because each
   * lane asks for only one at a time. `isCounted` marks the beginning of a channel message, which
   * counts towards `sendsPerSecond`.
   */
  | ({ readonly kind: 'fragment'; readonly isCounted: boolean } & SendRequest)
  /** A stream may be granted fewer bytes than it requested. */
  | ({ readonly kind: 'stream' } & SendRequest)
  /** The peer acknowledged data from our streams, or sent us data on its streams. */
  | {
      readonly kind: 'moved'
      readonly peer: string
      readonly isOurs: boolean
      readonly bytes: number
    }
  /** The peer sent us a reliable channel message. */
  | { readonly kind: 'received'; readonly peer: string; readonly bytes: number }
  /** The peer can reach us, and should know our download limit before it sends anything. */
  | { readonly kind: 'reachable'; readonly peer: string }
  /** The peer acknowledged the probe, or the probe was lost. */
  | { readonly kind: 'probed'; readonly peer: string }
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)
  /** The link has ended or switched to another path, so earlier measurements no longer apply. */
  | { readonly kind: 'linkChanged'; readonly peer: string; readonly hasEnded: boolean }
  | { readonly kind: 'wake' }

export type BandwidthEffect =
  /** A grant of zero bytes means that the message is refused. */
  | { readonly kind: 'grant'; readonly ticket: number; readonly bytes: number }
  /** Send a tiny message to the peer, and dispatch `probed` when it is acknowledged or lost. */
  | { readonly kind: 'probe'; readonly peer: string }
  | ({ readonly kind: 'limit'; readonly peer: string } & Limit)

/** How to send to one peer, depending on the quality of the link. */
export interface SendPolicy {
  /** How long messages are delayed so that several of them can share a packet. */
  readonly batchMs: number
  /** On a slow link, only `high` and `critical` messages are forwarded for other peers. */
  readonly isSlow: boolean
}

/** Length of a throughput sample. A pause of the same length discards the sample. */
const SAMPLE_MS = 1_000

/** The limits and measurements for one peer. */
class PeerState {
  readonly upload = new Bucket()
  readonly forwarded = new Bucket()
  /** One bucket of messages for each priority. */
  readonly sends = PRIORITIES.map(() => new Bucket())
  /** Enforces the rate limit that the peer has requested. */
  readonly requested = new Bucket()
  requestedKbps = UNLIMITED
  /** Until this time, the peer counts as having live traffic. */
  liveUntilMs = Number.NEGATIVE_INFINITY
  pacer: Pacer | undefined
  /** When the current batch of messages will be sent. */
  batchUntilMs = 0
  /** When the peer last used enough of our download to get a part of the limit. */
  busyAtMs = Number.NEGATIVE_INFINITY
  /** The bytes of the messages that the peer has sent us recently. */
  received = { sinceMs: Number.NEGATIVE_INFINITY, bytes: 0 }
  sentLimit: { readonly kbps: number; readonly atMs: number } | undefined
  /**
   * The most recently measured throughput of our streams. It is undefined until the streams have
   * transferred data for one second.
   */
  measuredKbps: number | undefined
  #sample: { readonly fromMs: number; lastMs: number; bytes: number } | undefined

  acknowledged(bytes: number, nowMs: number): void {
    const sample = this.#sample
    if (sample !== undefined && nowMs - sample.lastMs < SAMPLE_MS) {
      sample.bytes += bytes
      sample.lastMs = nowMs

      if (nowMs - sample.fromMs < SAMPLE_MS) {
        return
      }

      this.measuredKbps = (sample.bytes * 8) / (nowMs - sample.fromMs)
    }

    this.#sample = { fromMs: nowMs, lastMs: nowMs, bytes: 0 }
  }
}

export class Bandwidth implements Machine<BandwidthInput, BandwidthEffect> {
  readonly #config: BandwidthConfig
  readonly #shares: Shares
  readonly #states = new Map<string, PeerState>()
  /**
   * The requests that are delayed by a per-peer limit, sorted by the time at which they may
   * proceed.
   */
  readonly #delayed: { readonly request: SendRequest; readonly atMs: number }[] = []
  readonly #forwarded = new Bucket()
  #forwardedBytes = 0
  #forwardFactor = 1
  #adaptedAtMs: number | undefined
  #hasLimitedDownload = false
  #nowMs = 0
  #effects: BandwidthEffect[] = []

  constructor(config: BandwidthConfig) {
    this.#config = config
    this.#shares = new Shares(config.settings)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#delayed[0]?.atMs ?? UNLIMITED, this.#shares.readyAtMs)
    return atMs === UNLIMITED ? undefined : Math.max(Math.ceil(atMs), Math.floor(this.#nowMs))
  }

  /** Returns false if no limit applies to a message, which can then bypass this machine. */
  limitsMessage(peer: string, isCounted: boolean): boolean {
    const { sendsPerSecond } = this.#config.settings
    return this.#maxKbpsTo(peer) < UNLIMITED || (isCounted && sendsPerSecond < UNLIMITED)
  }

  /** Returns false if no limit applies to a stream. Such a stream can bypass this machine. */
  limitsStream(peer: string, share: Share, nowMs: number): boolean {
    return this.#maxKbpsTo(peer) < UNLIMITED || this.#yields(peer, share, nowMs)
  }

  /**
   * The most recently measured throughput of our streams to the peer. It is undefined until the
   * streams have transferred data for one second.
   */
  measuredKbps(peer: string): number | undefined {
    return this.#states.get(peer)?.measuredKbps
  }

  policy(peer: string, nowMs: number): SendPolicy {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    const congested = this.#states.get(peer)?.pacer?.congested
    const bottleneckKbps =
      congested !== undefined && nowMs < congested.atMs + SLOW_MS ? congested.kbps : UNLIMITED
    if (Math.min(uploadKbps, peerUploadKbps, bottleneckKbps) < SLOW_KBPS) {
      return { batchMs: SLOW_BATCH_MS, isSlow: true }
    }

    const isFar = (this.#config.getRoundTripMs(peer) ?? 0) > FAR_MS
    return { batchMs: isFar ? FAR_BATCH_MS : 0, isSlow: false }
  }

  receive(input: BandwidthInput, nowMs: number): readonly BandwidthEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#receive(input)

    // Acknowledgements arrive in batches. If each of them granted a request, the shares that are
    // about to ask again would be passed over (see `Shares.takeReady`).
    if (input.kind === 'wake' || 'ticket' in input) {
      this.#grant(nowMs)
    }

    return this.#effects
  }

  #grant(nowMs: number): void {
    const firstNotDue = this.#delayed.findIndex(({ atMs }) => atMs > nowMs)
    const dueCount = firstNotDue < 0 ? this.#delayed.length : firstNotDue
    for (const { request } of this.#delayed.splice(0, dueCount)) {
      this.#shares.push(request)
    }

    for (const { ticket, bytes } of this.#shares.takeReady(nowMs)) {
      this.#effects.push({ kind: 'grant', ticket, bytes })
    }
  }

  #receive(input: BandwidthInput): void {
    switch (input.kind) {
      case 'message':
        return this.#requestMessage(input, input.forOthers)

      case 'fragment':
        return this.#requestFragment(input, input.isCounted)

      case 'stream':
        return this.#requestStream(input)

      case 'moved':
        if (input.isOurs) {
          return this.#getState(input.peer).acknowledged(input.bytes, this.#nowMs)
        }

        this.#getState(input.peer).busyAtMs = this.#nowMs
        return this.#refreshLimit(input.peer)

      case 'received':
        return this.#countReceived(input.peer, input.bytes)

      case 'reachable':
        return this.#announceLimit(input.peer)

      case 'probed':
        return this.#states.get(input.peer)?.pacer?.probed(QUEUE_DELAY_MS, this.#nowMs)

      case 'limit': {
        const state = this.#getState(input.peer)
        state.requestedKbps = input.kbps
        state.liveUntilMs = this.#nowMs + (input.isLive ? LIVE_MS : 0)
        return
      }

      case 'linkChanged':
        if (input.hasEnded) {
          this.#states.delete(input.peer)
        } else if (this.#states.has(input.peer)) {
          this.#getState(input.peer).pacer = undefined
        }
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  #requestMessage(request: SendRequest, forOthers: boolean): void {
    const { ticket, peer, bytes, priority } = request
    const { peerUploadKbps, burstMs } = this.#config.settings
    const state = this.#getState(peer)
    const { batchMs, isSlow } = this.policy(peer, this.#nowMs)

    const isUrgent = priority === 'critical' || priority === 'high'
    const isFull = this.#delayed.length + this.#shares.length >= WAITING_MESSAGES_MAX
    const isTooSlowToForward = forOthers && isSlow && !isUrgent
    if (isFull || isTooSlowToForward || (forOthers && !this.#chargeForwarding(peer, bytes))) {
      this.#effects.push({ kind: 'grant', ticket, bytes: 0 })
      return
    }

    const atMs = state.upload.reserve(bytes, peerUploadKbps, burstMs, this.#nowMs)
    if (priority === 'critical') {
      return this.#delay(request, atMs)
    }

    if (state.batchUntilMs <= this.#nowMs) {
      state.batchUntilMs = this.#nowMs + batchMs
    }

    this.#delay(request, Math.max(atMs, state.batchUntilMs))
  }

  #requestFragment(request: SendRequest, isCounted: boolean): void {
    const { peerUploadKbps, sendsPerSecond, priorityRatio, burstMs } = this.#config.settings
    const { upload, sends, requested, requestedKbps } = this.#getState(request.peer)
    const rank = PRIORITIES.indexOf(request.priority)
    const perSecond = sendsPerSecond * priorityRatio ** (PRIORITIES.indexOf('normal') - rank)

    // A bucket counts kilobits, so each message is charged as one of them.
    const countedAtMs = isCounted
      ? sends[rank]?.reserve(KILOBIT_BYTES, perSecond, burstMs, this.#nowMs)
      : 0
    const atMs = upload.reserve(request.bytes, peerUploadKbps, burstMs, this.#nowMs)
    const allowedAtMs = requested.reserve(request.bytes, requestedKbps, burstMs, this.#nowMs)
    this.#delay(request, Math.max(atMs, allowedAtMs, countedAtMs ?? 0))
  }

  /**
   * Returns true if both the total and the per-peer forwarding limit have room for these bytes.
   */
  mayForward(peer: string, bytes: number, nowMs: number): boolean {
    const { forwardKbps, peerForwardKbps, burstMs } = this.#config.settings
    this.#nowMs = nowMs
    this.#adaptForwardingLimit()

    const { forwarded } = this.#getState(peer)
    const peerKbps = peerForwardKbps * this.#forwardFactor
    const isOverLimit =
      this.#forwarded.readyAtMs(bytes, forwardKbps, burstMs) > nowMs ||
      forwarded.readyAtMs(bytes, peerKbps, burstMs) > nowMs

    return !isOverLimit
  }

  /** Counts the bytes towards both forwarding limits, or returns false if they do not fit. */
  #chargeForwarding(peer: string, bytes: number): boolean {
    if (!this.mayForward(peer, bytes, this.#nowMs)) {
      return false
    }

    const { forwardKbps, peerForwardKbps } = this.#config.settings
    this.#forwarded.take(bytes, forwardKbps, this.#nowMs)
    this.#getState(peer).forwarded.take(bytes, peerForwardKbps * this.#forwardFactor, this.#nowMs)
    this.#forwardedBytes += bytes

    return true
  }

  /**
   * Lowers the per-peer forwarding limit while the total limit is nearly reached, so that a few
   * peers cannot use up all of the bandwidth.
   */
  #adaptForwardingLimit(): void {
    const { forwardKbps } = this.#config.settings
    this.#adaptedAtMs ??= this.#nowMs

    const elapsedMs = this.#nowMs - this.#adaptedAtMs
    if (elapsedMs < ADAPT_MS) {
      return
    }

    const utilisation = (this.#forwardedBytes * 8) / elapsedMs / forwardKbps
    let step = 1
    if (utilisation > BUSY_ABOVE) {
      step = BUSY_FACTOR
    } else if (utilisation < QUIET_BELOW) {
      step = QUIET_FACTOR
    }

    const factor = this.#forwardFactor * step ** Math.floor(elapsedMs / ADAPT_MS)
    this.#forwardFactor = Math.min(1, Math.max(FORWARD_FACTOR_MIN, factor))
    this.#forwardedBytes = 0
    this.#adaptedAtMs = this.#nowMs
  }

  // ---- streams ----------------------------------------------------------------------------------

  #requestStream(request: SendRequest): void {
    const { peer, share } = request
    const { peerUploadKbps, burstMs } = this.#config.settings
    const nowMs = this.#nowMs
    const state = this.#getState(peer)
    const pacer = this.#yields(peer, share, nowMs) ? this.#getPacer(peer) : undefined
    if (pacer?.shouldProbe(nowMs)) {
      this.#effects.push({ kind: 'probe', peer })
    }

    const kbps = Math.min(this.#maxKbpsTo(peer), pacer?.kbps ?? UNLIMITED)
    const chunkBytes = Math.max(CHUNK_BYTES_MIN, Math.floor((kbps * CHUNK_MS) / 8))
    const bytes = Math.min(request.bytes, chunkBytes)

    const atMs = Math.max(
      state.upload.reserve(bytes, peerUploadKbps, burstMs, nowMs),
      state.requested.reserve(bytes, state.requestedKbps, burstMs, nowMs),
      pacer?.reserve(bytes, nowMs) ?? nowMs,
    )

    this.#delay({ ...request, bytes }, atMs)
  }

  #getPacer(peer: string): Pacer {
    const state = this.#getState(peer)
    state.pacer ??= new Pacer(this.#config.getRoundTripMs(peer))
    return state.pacer
  }

  /**
   * Bulk streams slow down if either peer has live traffic, because the bottleneck may be in either
   * peer's network.
   */
  #yields(peer: string, share: Share, nowMs: number): boolean {
    if (share !== 'bulk' || this.#config.settings.bulkYields === 'never') {
      return false
    }

    const state = this.#states.get(peer)
    return this.#isLive || (state !== undefined && nowMs < state.liveUntilMs)
  }

  get #isLive(): boolean {
    const { bulkYields } = this.#config.settings
    return bulkYields === 'always' || (bulkYields === 'auto' && this.#config.isLive())
  }

  // ---- download limits --------------------------------------------------------------------------
  //
  // Only a sender can control its rate, so a receiver tells each peer its part of the limit. That
  // rate holds until it is replaced, so that it also covers a burst after a long silence.

  /**
   * Stays true after a limit is lifted, because a peer that we could not reach at that moment may
   * still observe it.
   */
  get limitsDownload(): boolean {
    const { downloadKbps, peerDownloadKbps } = this.#config.settings
    this.#hasLimitedDownload ||= Math.min(downloadKbps, peerDownloadKbps) < UNLIMITED
    return this.#hasLimitedDownload
  }

  #countReceived(peer: string, bytes: number): void {
    const state = this.#getState(peer)
    if (this.#nowMs >= state.received.sinceMs + RESEND_LIMIT_MS) {
      state.received = { sinceMs: this.#nowMs, bytes: 0 }
    }

    state.received.bytes += bytes

    const kbps = (state.received.bytes * 8) / RESEND_LIMIT_MS
    if (kbps > BUSY_SENDER_FRACTION * this.#config.settings.downloadKbps) {
      state.busyAtMs = this.#nowMs
    }

    this.#refreshLimit(peer)
  }

  #refreshLimit(peer: string): void {
    const { sentLimit } = this.#getState(peer)
    if (sentLimit !== undefined && this.#nowMs < sentLimit.atMs + RESEND_LIMIT_MS) {
      return
    }

    if (this.#isLive || this.limitsDownload) {
      this.#sendLimit(peer, { isLive: this.#isLive, kbps: this.#downloadKbpsFor(peer) })
    }
  }

  #announceLimit(peer: string): void {
    const kbps = this.#downloadKbpsFor(peer)
    if (kbps !== this.#getState(peer).sentLimit?.kbps) {
      this.#sendLimit(peer, { isLive: this.#isLive, kbps })
    }
  }

  #sendLimit(peer: string, limit: Limit): void {
    this.#getState(peer).sentLimit = { kbps: limit.kbps, atMs: this.#nowMs }
    this.#effects.push({ kind: 'limit', peer, ...limit })
  }

  #downloadKbpsFor(peer: string): number {
    const { downloadKbps, peerDownloadKbps } = this.#config.settings
    const otherSenders = [...this.#states].filter(
      ([other, { busyAtMs }]) => other !== peer && this.#nowMs < busyAtMs + RESEND_LIMIT_MS,
    )

    return Math.min(peerDownloadKbps, downloadKbps / (otherSenders.length + 1))
  }

  /** The lowest of our upload limits and the peer's download limit. */
  #maxKbpsTo(peer: string): number {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    return Math.min(uploadKbps, peerUploadKbps, this.#states.get(peer)?.requestedKbps ?? UNLIMITED)
  }

  #delay(request: SendRequest, atMs: number): void {
    const index = this.#delayed.findLastIndex((other) => other.atMs <= atMs) + 1
    this.#delayed.splice(index, 0, { request, atMs })
  }

  #getState(peer: string): PeerState {
    const state = this.#states.get(peer) ?? new PeerState()
    this.#states.set(peer, state)
    return state
  }
}
