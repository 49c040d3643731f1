// Decides when data may be sent. The host (client/features/connections/traffic.ts) asks before it
// sends, and each request is answered by exactly one `grant` or `refuse`. Every request waits for
// our upload limits, in total and per peer. Beyond that, the three kinds of request differ:
//
//   wholeMessage  is batched on a poor link, and refused if it exceeds the forwarding limits or
//                 the queue is full. A refused message counts towards no limit.
//   fragment      is a piece of a reliable message. It waits for the receiver's download limit,
//                 and for `sendsPerSecond`.
//   stream        waits for the receiver's download limit. While there is live traffic, such as a
//                 call, a bulk stream also waits for the pacer (pacer.ts). The pacer finds a rate
//                 that causes no delay, by timing probes.
//
// The machine also divides our download limit among the peers, and holds each to its part
// (download-windows.ts). It tells them that rate, so that those who have this feature send evenly
// instead of in bursts. It holds until it is replaced, so it also covers a burst after a silence.
// The same `limit` message says whether we have live traffic, to which the peer's bulk streams
// should give way.

import type { Machine } from '../../../core/base/machine-interface.ts'
import type { Share } from '../../../core/base/traffic.ts'
import { NEVER } from '../../../core/base/units.ts'
import { LIVE_MS, PEER_FORWARD_FRACTION, SLOW_KBPS } from '../limits.ts'
import { Bucket } from './bucket.ts'
import { type DownloadWindow, DownloadWindows } from './download-windows.ts'
import { PeerState, UNLIMITED } from './peer-state.ts'
import { SendQueue } from './send-queue.ts'
import type {
  BandwidthConfig,
  BandwidthEffect,
  BandwidthInput,
  FragmentRequest,
  SendPolicy,
  StreamRequest,
  WholeMessageRequest,
} from './types.ts'

/** Maximum number of messages that may wait for bandwidth. Further messages are refused. */
export const WAITING_MESSAGES_MAX = 10_000
/**
 * A paced stream sends chunks that take this long to transmit at its current rate. A chunk is never
 * smaller than one packet.
 */
const CHUNK_MS = 10
const CHUNK_BYTES_MIN = 1_000

/** A link counts as high-latency above this round-trip time. */
const FAR_ROUND_TRIP_MS = 200
/** How long messages are collected on a slow link, and on one with a high latency. */
const SLOW_BATCH_MS = 100
const FAR_BATCH_MS = 20
/** The rate at which a link was congested counts as its capacity for this long. */
const CONGESTION_MEMORY_MS = 60_000

/**
 * A sender yields to a receiver's live traffic only for `LIVE_MS` after the receiver's last `limit`
 * message. While data arrives, the receiver therefore repeats that message at this interval.
 */
const REPEAT_INTERVAL_MS = LIVE_MS / 3
/**
 * A sender's rate is measured over this time, and it counts as busy for this long afterwards. It
 * covers the time until the limits are next divided.
 */
const ACTIVITY_WINDOW_MS = REPEAT_INTERVAL_MS
/**
 * The download limit is divided only among peers that stream, or whose messages use more than this
 * fraction of it. Otherwise each line of a chat would halve the speed of a file.
 */
const BUSY_SENDER_FRACTION = 0.02

interface Sender {
  /** When the peer last used enough of our download to get a part of the limit. */
  busyAtMs: number
  /** The bytes of the messages that the peer has sent us recently. */
  received: { readonly sinceMs: number; bytes: number }
  /** The rate that we last asked this peer to observe. */
  sentLimit: { readonly kbps: number; readonly atMs: number } | undefined
  readonly windows: DownloadWindows
}

/**
 * How often the per-peer forwarding limit is adjusted. The limit shrinks while the total forwarding
 * rate is high, and grows back while it is low.
 */
const ADAPT_INTERVAL_MS = 5_000
const BUSY_UTILISATION = 0.8
const BUSY_FACTOR = 0.8
const QUIET_UTILISATION = 0.5
const QUIET_FACTOR = 1.2
/** The per-peer forwarding limit never shrinks below this fraction of its setting. */
const FORWARD_FACTOR_MIN = 0.05

export class Bandwidth implements Machine<BandwidthInput, BandwidthEffect> {
  readonly #config: BandwidthConfig
  readonly #queue: SendQueue
  readonly #peers = new Map<string, PeerState>()
  #nowMs = 0
  #effects: BandwidthEffect[] = []
  readonly #senders = new Map<string, Sender>()
  /** True once we have asked any peer to keep to a finite rate. */
  #hasLimitedAnyPeer = false

  readonly #forwardingTotal = new Bucket()
  /** The fraction of a receiver's forwarding limit that currently applies. */
  #peerForwardFactor = 1
  /** The bytes forwarded since `#adaptedAtMs`. */
  #forwardedBytes = 0
  #adaptedAtMs: number | undefined

  constructor(config: BandwidthConfig) {
    this.#config = config
    this.#queue = new SendQueue(config.settings)
  }

  get wakeAtMs(): number | undefined {
    const { readyAtMs } = this.#queue
    if (readyAtMs === NEVER) {
      return undefined
    }

    // Timers take whole milliseconds. A future time is rounded up, so that we never wake too early.
    // If the time has passed, we wake at once.
    return Math.max(Math.ceil(readyAtMs), Math.floor(this.#nowMs))
  }

  // ---- queries, with which the host bypasses the machine if no limit applies --------------------

  /**
   * True if we have a download limit, or have ever sent one. A peer that was unreachable when the
   * limit was lifted may still observe it, so we must keep telling senders the current value.
   */
  get isDownloadLimited(): boolean {
    const { downloadKbps: totalKbps, peerDownloadKbps: perPeerKbps } = this.#config.settings
    return this.#hasLimitedAnyPeer || Number.isFinite(totalKbps) || Number.isFinite(perPeerKbps)
  }

  isMessageLimited(peer: string, { startsAppMessage }: { startsAppMessage: boolean }): boolean {
    const hasSendLimit = startsAppMessage && this.#config.settings.sendsPerSecond < UNLIMITED
    return hasSendLimit || this.#maxKbpsTo(peer) < UNLIMITED
  }

  isStreamLimited(peer: string, share: Share, nowMs: number): boolean {
    return this.#maxKbpsTo(peer) < UNLIMITED || this.#shouldPace(peer, share, nowMs)
  }

  // ---- queries about one link -------------------------------------------------------------------

  /**
   * The most recently measured throughput of our streams to the peer. It is undefined until the
   * streams have transferred data for one second.
   */
  measuredKbps(peer: string): number | undefined {
    return this.#peers.get(peer)?.measuredKbps
  }

  /**
   * On a link that is slow or has a high latency, messages are collected for a moment and then sent
   * together, which saves packets.
   */
  policy(peer: string, nowMs: number): SendPolicy {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    const lastCongestion = this.#peers.get(peer)?.pacer?.lastCongestion
    const wasRecentlyCongested =
      lastCongestion !== undefined && nowMs < lastCongestion.atMs + CONGESTION_MEMORY_MS
    const capacityKbps = wasRecentlyCongested ? lastCongestion.kbps : UNLIMITED
    if (Math.min(uploadKbps, peerUploadKbps, capacityKbps) < SLOW_KBPS) {
      return { batchMs: SLOW_BATCH_MS, isSlow: true }
    }

    const isFar = (this.#config.getRoundTripMs(peer) ?? 0) > FAR_ROUND_TRIP_MS
    return { batchMs: isFar ? FAR_BATCH_MS : 0, isSlow: false }
  }

  // ---- inputs -----------------------------------------------------------------------------------

  receive(input: BandwidthInput, nowMs: number): readonly BandwidthEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#handle(input)
    return this.#effects
  }

  #handle(input: BandwidthInput): void {
    switch (input.kind) {
      case 'wholeMessage':
        this.#queueWholeMessage(input)
        return this.#grantReady()

      case 'fragment':
        this.#queueFragment(input)
        return this.#grantReady()

      case 'stream':
        this.#queueStreamChunk(input)
        return this.#grantReady()

      case 'wake':
        return this.#grantReady()

      case 'streamDataAcknowledged':
        return this.#getOrAddPeer(input.peer).recordAcknowledged(input.bytes, this.#nowMs)

      case 'streamDataReceived':
        return this.#recordStreamData(input.peer)

      case 'messageReceived':
        return this.#recordMessage(input.peer, input.bytes)

      case 'announceLimit':
        return this.#sendLimitIfChanged(input.peer)

      case 'probeSettled':
        return this.#peers.get(input.peer)?.pacer?.recordProbeAnswer(this.#nowMs)

      case 'limitReceived':
        return this.#getOrAddPeer(input.peer).setLimit(input, this.#nowMs)

      case 'pathChanged':
        return this.#peers.get(input.peer)?.onPathChanged()

      case 'linkEnded':
        this.#peers.delete(input.peer)
        this.#senders.delete(input.peer)
        return
    }
  }

  /**
   * Only requests and the timer lead to grants. A stream asks for its next chunk only after a
   * grant. If a batch of acknowledgements caused grants too, other senders would take its turns
   * before it could ask again.
   */
  #grantReady(): void {
    for (const { ticket, bytes } of this.#queue.takeReady(this.#nowMs)) {
      this.#effects.push({ kind: 'grant', ticket, bytes })
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  #queueWholeMessage(request: WholeMessageRequest): void {
    const { ticket, peer, bytes, priority } = request
    const state = this.#getOrAddPeer(peer)
    const policy = this.policy(peer, this.#nowMs)

    if (!this.#admit(request, policy)) {
      this.#effects.push({ kind: 'refuse', ticket })
      return
    }

    const allowedAtMs = state.reserveUpload(bytes, this.#nowMs)
    const batchAtMs = priority === 'critical' ? 0 : state.joinBatch(policy.batchMs, this.#nowMs)
    this.#queue.push(request, Math.max(allowedAtMs, batchAtMs))
  }

  /** Returns false if the message is refused. Otherwise it charges any forwarding limits. */
  #admit({ peer, bytes, priority, forOthers }: WholeMessageRequest, policy: SendPolicy): boolean {
    if (this.#queue.length >= WAITING_MESSAGES_MAX) {
      return false
    }

    if (!forOthers) {
      return true
    }

    const isUrgent = priority === 'critical' || priority === 'high'
    if (policy.isSlow && !isUrgent) {
      return false
    }

    return this.#tryChargeForwarding(peer, bytes, this.#nowMs)
  }

  #queueFragment(request: FragmentRequest): void {
    const { peer, bytes, priority, startsAppMessage } = request
    const state = this.#getOrAddPeer(peer)

    const allowedAtMs = Math.max(
      startsAppMessage ? state.reserveSend(priority, this.#nowMs) : 0,
      state.reserveUpload(bytes, this.#nowMs),
      state.reserveDownload(bytes, this.#nowMs),
    )
    this.#queue.push(request, allowedAtMs)
  }

  // ---- streams ----------------------------------------------------------------------------------

  /**
   * Cuts a stream's request down to one chunk, and delays it for the slowest limit that applies.
   */
  #queueStreamChunk(request: StreamRequest): void {
    const { peer, share } = request
    const nowMs = this.#nowMs
    const state = this.#getOrAddPeer(peer)
    const pacer = this.#shouldPace(peer, share, nowMs)
      ? state.getOrCreatePacer(this.#config.getRoundTripMs(peer))
      : undefined
    pacer?.checkOverdueProbe(nowMs)

    if (pacer?.tryStartProbe(nowMs)) {
      this.#effects.push({ kind: 'sendProbe', peer })
    }

    const kbps = Math.min(this.#maxKbpsTo(peer), pacer?.kbps ?? UNLIMITED)
    const chunkBytes = Math.max(CHUNK_BYTES_MIN, Math.floor((kbps * CHUNK_MS) / 8))
    const bytes = Math.min(request.bytes, chunkBytes)

    const allowedAtMs = Math.max(
      state.reserveUpload(bytes, nowMs),
      state.reserveDownload(bytes, nowMs),
      pacer?.reserve(bytes, nowMs) ?? nowMs,
    )

    this.#queue.push({ ...request, bytes }, allowedAtMs)
  }

  /**
   * Bulk streams slow down if either peer has live traffic, because the bottleneck may be in either
   * peer's network.
   */
  #shouldPace(peer: string, share: Share, nowMs: number): boolean {
    if (share !== 'bulk' || this.#config.settings.bulkYields === 'never') {
      return false
    }

    const state = this.#peers.get(peer)
    return this.#wantsBulkToYield || state?.hasLiveTraffic(nowMs) === true
  }

  /** True if we have live traffic, or if the application wants bulk streams paced regardless. */
  get #wantsBulkToYield(): boolean {
    const { bulkYields } = this.#config.settings
    return bulkYields === 'always' || (bulkYields === 'auto' && this.#config.isLive())
  }

  // ---- our download limit -----------------------------------------------------------------------

  /**
   * Counts the bytes that have arrived in one sequence of a link, and returns what the peer may
   * send in it now. Returns undefined if there is no limit.
   */
  updateWindow(
    peer: string,
    sequence: string,
    bytes: number,
    nowMs: number,
  ): DownloadWindow | undefined {
    this.#nowMs = nowMs

    const { burstMs } = this.#config.settings
    const kbps = this.isDownloadLimited ? this.#kbpsFor(peer) : UNLIMITED
    return kbps < UNLIMITED
      ? this.#getOrAddSender(peer).windows.update(sequence, bytes, { kbps, burstMs }, nowMs)
      : undefined
  }

  #recordStreamData(peer: string): void {
    this.#getOrAddSender(peer).busyAtMs = this.#nowMs
    this.#sendLimitIfDue(peer)
  }

  /** Counts a message. A peer that sends enough of them gets a part of the download limit. */
  #recordMessage(peer: string, bytes: number): void {
    const sender = this.#getOrAddSender(peer)
    if (this.#nowMs >= sender.received.sinceMs + ACTIVITY_WINDOW_MS) {
      sender.received = { sinceMs: this.#nowMs, bytes: 0 }
    }

    sender.received.bytes += bytes

    const kbps = (sender.received.bytes * 8) / ACTIVITY_WINDOW_MS
    if (kbps > BUSY_SENDER_FRACTION * this.#config.settings.downloadKbps) {
      sender.busyAtMs = this.#nowMs
    }

    this.#sendLimitIfDue(peer)
  }

  #sendLimitIfChanged(peer: string): void {
    const kbps = this.#kbpsFor(peer)
    if (kbps !== this.#getOrAddSender(peer).sentLimit?.kbps) {
      this.#sendLimit(peer, kbps)
    }
  }

  /** Repeats our limit to a peer that is sending to us, at most once per `REPEAT_INTERVAL_MS`. */
  #sendLimitIfDue(peer: string): void {
    const { sentLimit } = this.#getOrAddSender(peer)
    if (sentLimit !== undefined && this.#nowMs < sentLimit.atMs + REPEAT_INTERVAL_MS) {
      return
    }

    if (this.#wantsBulkToYield || this.isDownloadLimited) {
      this.#sendLimit(peer, this.#kbpsFor(peer))
    }
  }

  #sendLimit(peer: string, kbps: number): void {
    this.#hasLimitedAnyPeer ||= Number.isFinite(kbps)
    this.#getOrAddSender(peer).sentLimit = { kbps, atMs: this.#nowMs }
    this.#effects.push({ kind: 'sendLimit', peer, isLive: this.#wantsBulkToYield, kbps })
  }

  /** Divides our download limit equally between this peer and the other busy senders. */
  #kbpsFor(peer: string): number {
    const { downloadKbps: totalKbps, peerDownloadKbps: perPeerKbps } = this.#config.settings

    // At a low rate, a busy sender can wait for its window for much longer than we measure.
    const isBusy = ({ busyAtMs, windows }: Sender) =>
      this.#nowMs < busyAtMs + ACTIVITY_WINDOW_MS || windows.isInUse(this.#nowMs)
    const otherSenders = [...this.#senders].filter(
      ([other, sender]) => other !== peer && isBusy(sender),
    )

    return Math.min(perPeerKbps, totalKbps / (otherSenders.length + 1))
  }

  #getOrAddSender(peer: string): Sender {
    const sender = this.#senders.get(peer) ?? {
      busyAtMs: Number.NEGATIVE_INFINITY,
      received: { sinceMs: Number.NEGATIVE_INFINITY, bytes: 0 },
      sentLimit: undefined,
      windows: new DownloadWindows(),
    }
    this.#senders.set(peer, sender)

    return sender
  }

  // ---- what we forward for others, in total and to each receiver --------------------------------

  /** Returns true if the forwarding limits have room for these bytes. It does not reserve them. */
  mayForward(peer: string, bytes: number, nowMs: number): boolean {
    const { forwardingBucket } = this.#getOrAddPeer(peer)
    const { forwardKbps, burstMs } = this.#config.settings
    this.#adaptForwarding(nowMs)

    const isOverLimit =
      this.#forwardingTotal.readyAtMs(bytes, forwardKbps, burstMs) > nowMs ||
      forwardingBucket.readyAtMs(bytes, this.#peerForwardKbps, burstMs) > nowMs

    return !isOverLimit
  }

  get #peerForwardKbps(): number {
    return this.#config.settings.forwardKbps * PEER_FORWARD_FRACTION * this.#peerForwardFactor
  }

  /** Counts the bytes towards both limits, or returns false if they do not fit. */
  #tryChargeForwarding(peer: string, bytes: number, nowMs: number): boolean {
    if (!this.mayForward(peer, bytes, nowMs)) {
      return false
    }

    const { forwardingBucket } = this.#getOrAddPeer(peer)
    const { forwardKbps } = this.#config.settings
    this.#forwardingTotal.take(bytes, forwardKbps, nowMs)
    forwardingBucket.take(bytes, this.#peerForwardKbps, nowMs)
    this.#forwardedBytes += bytes

    return true
  }

  /**
   * The limit per receiver shrinks while the total is nearly used up, so that a few peers cannot
   * take all of the bandwidth.
   */
  #adaptForwarding(nowMs: number): void {
    this.#adaptedAtMs ??= nowMs

    const elapsedMs = nowMs - this.#adaptedAtMs
    if (elapsedMs < ADAPT_INTERVAL_MS) {
      return
    }

    const utilisation = (this.#forwardedBytes * 8) / elapsedMs / this.#config.settings.forwardKbps
    let step = 1
    if (utilisation > BUSY_UTILISATION) {
      step = BUSY_FACTOR
    } else if (utilisation < QUIET_UTILISATION) {
      step = QUIET_FACTOR
    }

    // There is no timer, so we take one step for each period that has passed since the last call.
    const factor = this.#peerForwardFactor * step ** Math.floor(elapsedMs / ADAPT_INTERVAL_MS)
    this.#peerForwardFactor = Math.min(1, Math.max(FORWARD_FACTOR_MIN, factor))
    this.#forwardedBytes = 0
    this.#adaptedAtMs = nowMs
  }

  // ---- helpers ----------------------------------------------------------------------------------

  /** The lowest of our upload limits and the peer's download limit. */
  #maxKbpsTo(peer: string): number {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    return Math.min(uploadKbps, peerUploadKbps, this.#peers.get(peer)?.limitKbps ?? UNLIMITED)
  }

  #getOrAddPeer(peer: string): PeerState {
    const state = this.#peers.get(peer) ?? new PeerState(this.#config.settings)
    this.#peers.set(peer, state)
    return state
  }
}
