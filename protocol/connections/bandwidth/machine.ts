// Decides when each message and stream chunk may be sent. A request to send first waits for the
// limits that apply to its destination: our upload limit per peer, the receiver's download limit,
// and the pacer (pacer.ts). It then waits for the total upload bandwidth, which is divided among
// the kinds of traffic (the *shares*) in shares.ts. See ../README.md.
//
// The host (client/connections/traffic.ts) sends once it gets a `grant`. Reliable messages ask for
// one *fragment* (a piece of a message) at a time, and streams for one chunk. *Live* traffic is
// that of a call, a game or a live stream. Bulk streams *yield* to it, which means that the pacer
// slows them down.
//
// Invariants
// 1. Each request to send is answered by exactly one `grant` effect.
// 2. A message can be refused in only two cases: if we are forwarding it for another peer, or if
//    the queue is full. A refused message does not count towards any limit.

import type { Machine } from '../../core/base/machine-interface.ts'
import type { Share } from '../../core/base/traffic.ts'
import { SLOW_KBPS } from '../limits.ts'
import { DownloadLimits } from './download-limits.ts'
import { ForwardingLimits } from './forwarding-limits.ts'
import { PeerState, UNLIMITED } from './peer-state.ts'
import { type SendRequest, Shares } from './shares.ts'
import type { BandwidthConfig, BandwidthEffect, BandwidthInput, SendPolicy } from './types.ts'

/** Maximum number of messages that may wait for bandwidth. Further messages are refused. */
export const WAITING_MESSAGES_MAX = 10_000
/** A link counts as high-latency above this round-trip time. */
const FAR_ROUND_TRIP_MS = 200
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
/** A link counts as slow for this long after it was congested. */
const SLOW_AFTER_CONGESTION_MS = 60_000

export class Bandwidth implements Machine<BandwidthInput, BandwidthEffect> {
  readonly #config: BandwidthConfig
  readonly #shares: Shares
  readonly #peers = new Map<string, PeerState>()
  /**
   * The requests that are delayed by a per-peer limit, sorted by the time at which they may
   * proceed.
   */
  readonly #delayed: { readonly request: SendRequest; readonly atMs: number }[] = []
  readonly #forwarding: ForwardingLimits
  readonly #download: DownloadLimits
  #nowMs = 0
  #effects: BandwidthEffect[] = []

  constructor(config: BandwidthConfig) {
    this.#config = config
    this.#shares = new Shares(config.settings)
    this.#forwarding = new ForwardingLimits(config.settings)
    this.#download = new DownloadLimits({
      settings: config.settings,
      isLive: () => this.#isLive,
      send: (peer, limit) => this.#effects.push({ kind: 'limit', peer, ...limit }),
    })
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#delayed[0]?.atMs ?? UNLIMITED, this.#shares.readyAtMs)
    return atMs === UNLIMITED ? undefined : Math.max(Math.ceil(atMs), Math.floor(this.#nowMs))
  }

  /** Returns false if the host need not report incoming messages, because they have no limit. */
  limitsDownload(): boolean {
    return this.#download.hasEverBeenLimited()
  }

  /**
   * Returns false if no limit applies to a message, which can then bypass this machine. `isCounted`
   * means that the message counts towards `sendsPerSecond`.
   */
  limitsMessage(peer: string, { isCounted }: { isCounted: boolean }): boolean {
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
    return this.#peers.get(peer)?.measuredKbps
  }

  policy(peer: string, nowMs: number): SendPolicy {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    const congestion = this.#peers.get(peer)?.pacer?.lastCongestion
    const wasRecentlyCongested =
      congestion !== undefined && nowMs < congestion.atMs + SLOW_AFTER_CONGESTION_MS
    const bottleneckKbps = wasRecentlyCongested ? congestion.kbps : UNLIMITED
    if (Math.min(uploadKbps, peerUploadKbps, bottleneckKbps) < SLOW_KBPS) {
      return { batchMs: SLOW_BATCH_MS, isSlow: true }
    }

    const isFar = (this.#config.getRoundTripMs(peer) ?? 0) > FAR_ROUND_TRIP_MS
    return { batchMs: isFar ? FAR_BATCH_MS : 0, isSlow: false }
  }

  receive(input: BandwidthInput, nowMs: number): readonly BandwidthEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#handle(input)

    // Only the timer and new requests (the inputs with a `ticket`) lead to grants. Other inputs,
    // such as acknowledgements, arrive in batches. If each of those led to a grant, a share that
    // has just been served would lose its turns before it could ask again.
    const isSendRequest = 'ticket' in input
    if (input.kind === 'wake' || isSendRequest) {
      this.#grant(nowMs)
    }

    return this.#effects
  }

  /** Queues the requests whose per-peer delay is over, and grants what the total upload allows. */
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

  #handle(input: BandwidthInput): void {
    switch (input.kind) {
      case 'message':
        return this.#requestMessage(input)

      case 'fragment':
        return this.#requestFragment(input)

      case 'stream':
        return this.#requestStream(input)

      case 'streamDataAcknowledged':
        return this.#getPeerState(input.peer).recordAcknowledged(input.bytes, this.#nowMs)

      case 'streamDataReceived':
        return this.#download.recordStreamData(input.peer, this.#nowMs)

      case 'messageReceived':
        return this.#download.recordMessage(input.peer, input.bytes, this.#nowMs)

      case 'reachable':
        return this.#download.announce(input.peer, this.#nowMs)

      case 'probeSettled':
        return this.#peers.get(input.peer)?.pacer?.recordProbeAnswer(this.#nowMs)

      case 'limit':
        return this.#getPeerState(input.peer).setLimit(input, this.#nowMs)

      case 'pathChanged':
        return this.#peers.get(input.peer)?.onPathChanged()

      case 'linkEnded':
        this.#peers.delete(input.peer)
        return this.#download.forget(input.peer)
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  /** Refuses a message, or delays it for the per-peer limit and for the batch that it joins. */
  #requestMessage(request: SendRequest & { readonly forOthers: boolean }): void {
    const { ticket, peer, bytes, priority, forOthers } = request
    const state = this.#getPeerState(peer)
    const { batchMs, isSlow } = this.policy(peer, this.#nowMs)

    const isFull = this.#delayed.length + this.#shares.length >= WAITING_MESSAGES_MAX
    if (isFull || (forOthers && !this.#tryChargeForwarding(request, { isSlow }))) {
      // A grant of zero bytes is a refusal.
      this.#effects.push({ kind: 'grant', ticket, bytes: 0 })
      return
    }

    const atMs = state.reserveUpload(bytes, this.#nowMs)
    if (priority === 'critical') {
      return this.#delay(request, atMs)
    }

    // All other priorities wait until the current batch is sent.
    this.#delay(request, Math.max(atMs, state.joinBatch(batchMs, this.#nowMs)))
  }

  /** Charges the forwarding limits. On a slow link, only urgent messages are forwarded at all. */
  #tryChargeForwarding(
    { peer, bytes, priority }: SendRequest,
    { isSlow }: Pick<SendPolicy, 'isSlow'>,
  ): boolean {
    const isUrgent = priority === 'critical' || priority === 'high'
    if (isSlow && !isUrgent) {
      return false
    }

    return this.#forwarding.tryCharge(this.#getPeerState(peer).forwardingBucket, bytes, this.#nowMs)
  }

  /** Delays a fragment for our upload limit, the peer's download limit and `sendsPerSecond`. */
  #requestFragment(request: SendRequest & { readonly isCounted: boolean }): void {
    const { peer, bytes, priority, isCounted } = request
    const state = this.#getPeerState(peer)

    const atMs = Math.max(
      isCounted ? state.reserveSend(priority, this.#nowMs) : 0,
      state.reserveUpload(bytes, this.#nowMs),
      state.reserveDownload(bytes, this.#nowMs),
    )
    this.#delay(request, atMs)
  }

  /** Returns true if the forwarding limits have room for these bytes. */
  mayForward(peer: string, bytes: number, nowMs: number): boolean {
    this.#nowMs = nowMs
    return this.#forwarding.hasRoom(this.#getPeerState(peer).forwardingBucket, bytes, nowMs)
  }

  // ---- streams ----------------------------------------------------------------------------------

  /**
   * Cuts a stream's request down to one chunk, and delays it for the slowest limit that applies.
   */
  #requestStream(request: SendRequest): void {
    const { peer, share } = request
    const nowMs = this.#nowMs
    const state = this.#getPeerState(peer)
    const pacer = this.#yields(peer, share, nowMs)
      ? state.getOrCreatePacer(this.#config.getRoundTripMs(peer))
      : undefined
    pacer?.checkOverdueProbe(nowMs)

    if (pacer?.tryStartProbe(nowMs)) {
      this.#effects.push({ kind: 'probe', peer })
    }

    const kbps = Math.min(this.#maxKbpsTo(peer), pacer?.kbps ?? UNLIMITED)
    const chunkBytes = Math.max(CHUNK_BYTES_MIN, Math.floor((kbps * CHUNK_MS) / 8))
    const bytes = Math.min(request.bytes, chunkBytes)

    const atMs = Math.max(
      state.reserveUpload(bytes, nowMs),
      state.reserveDownload(bytes, nowMs),
      pacer?.reserve(bytes, nowMs) ?? nowMs,
    )

    this.#delay({ ...request, bytes }, atMs)
  }

  /**
   * Bulk streams slow down if either peer has live traffic, because the bottleneck may be in either
   * peer's network.
   */
  #yields(peer: string, share: Share, nowMs: number): boolean {
    if (share !== 'bulk' || this.#config.settings.bulkYields === 'never') {
      return false
    }

    const state = this.#peers.get(peer)
    return this.#isLive || state?.hasLiveTraffic(nowMs) === true
  }

  get #isLive(): boolean {
    const { bulkYields } = this.#config.settings
    return bulkYields === 'always' || (bulkYields === 'auto' && this.#config.isLive())
  }

  // ---- helpers ----------------------------------------------------------------------------------

  /** The lowest of our upload limits and the peer's download limit. */
  #maxKbpsTo(peer: string): number {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    return Math.min(uploadKbps, peerUploadKbps, this.#peers.get(peer)?.limitKbps ?? UNLIMITED)
  }

  /** Inserts the request behind all others that are due by the same time. */
  #delay(request: SendRequest, atMs: number): void {
    const index = this.#delayed.findLastIndex((other) => other.atMs <= atMs) + 1
    this.#delayed.splice(index, 0, { request, atMs })
  }

  #getPeerState(peer: string): PeerState {
    const state = this.#peers.get(peer) ?? new PeerState(this.#config.settings)
    this.#peers.set(peer, state)
    return state
  }
}
