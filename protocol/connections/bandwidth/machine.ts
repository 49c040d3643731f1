// Decides when data may be sent. The host (client/connections/traffic.ts) asks before it sends, and
// each request is answered by exactly one `grant` or `refuse`. Every request waits for our upload
// limits, in total and per peer. Beyond that, the three kinds of request differ:
//
//   wholeMessage  is batched on a poor link, and refused if it exceeds the forwarding limits or
//                 the queue is full. A refused message counts towards no limit.
//   fragment      is a piece of a reliable message. It waits for the receiver's download limit,
//                 and for `sendsPerSecond`.
//   stream        waits for the receiver's download limit. While there is *live* traffic, such as a
//                 call, a bulk stream also waits for the pacer (pacer.ts). The pacer finds a rate
//                 that causes no delay, by timing tiny messages called *probes*.
//
// The machine also tells peers our own download limit (download-limits.ts).

import type { Machine } from '../../core/base/machine-interface.ts'
import type { Share } from '../../core/base/traffic.ts'
import { NEVER } from '../../core/base/units.ts'
import { DownloadLimits } from './download-limits.ts'
import { ForwardingLimits } from './forwarding-limits.ts'
import { PeerState, UNLIMITED } from './peer-state.ts'
import { chooseSendPolicy } from './send-policy.ts'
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

export class Bandwidth implements Machine<BandwidthInput, BandwidthEffect> {
  readonly #config: BandwidthConfig
  readonly #queue: SendQueue
  readonly #peers = new Map<string, PeerState>()
  readonly #forwarding: ForwardingLimits
  readonly #download: DownloadLimits
  #nowMs = 0
  #effects: BandwidthEffect[] = []

  constructor(config: BandwidthConfig) {
    this.#config = config
    this.#queue = new SendQueue(config.settings)
    this.#forwarding = new ForwardingLimits(config.settings)
    this.#download = new DownloadLimits({
      settings: config.settings,
      isLive: () => this.#wantsBulkToYield,
      send: (peer, limit) => this.#effects.push({ kind: 'sendLimit', peer, ...limit }),
    })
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

  get isDownloadLimited(): boolean {
    return this.#download.hasLimitToAnnounce
  }

  isMessageLimited(peer: string, { startsAppMessage }: { startsAppMessage: boolean }): boolean {
    const hasSendLimit = startsAppMessage && this.#config.settings.sendsPerSecond < UNLIMITED
    return hasSendLimit || this.#maxKbpsTo(peer) < UNLIMITED
  }

  isStreamLimited(peer: string, share: Share, nowMs: number): boolean {
    return this.#maxKbpsTo(peer) < UNLIMITED || this.#shouldPace(peer, share, nowMs)
  }

  // ---- queries about one link -------------------------------------------------------------------

  /** Returns true if the forwarding limits have room for these bytes. It does not reserve them. */
  mayForward(peer: string, bytes: number, nowMs: number): boolean {
    return this.#forwarding.hasRoom(this.#getOrAddPeer(peer).forwardingBucket, bytes, nowMs)
  }

  /**
   * The most recently measured throughput of our streams to the peer. It is undefined until the
   * streams have transferred data for one second.
   */
  measuredKbps(peer: string): number | undefined {
    return this.#peers.get(peer)?.measuredKbps
  }

  /** Returns whether the link is slow, and for how long its messages are batched. */
  policy(peer: string, nowMs: number): SendPolicy {
    const roundTripMs = this.#config.getRoundTripMs(peer)
    const lastCongestion = this.#peers.get(peer)?.pacer?.lastCongestion
    return chooseSendPolicy({ roundTripMs, lastCongestion }, this.#config.settings, nowMs)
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
        return this.#download.recordStreamData(input.peer, this.#nowMs)

      case 'messageReceived':
        return this.#download.recordMessage(input.peer, input.bytes, this.#nowMs)

      case 'announceLimit':
        return this.#download.sendLimitIfChanged(input.peer, this.#nowMs)

      case 'probeSettled':
        return this.#peers.get(input.peer)?.pacer?.recordProbeAnswer(this.#nowMs)

      case 'limitReceived':
        return this.#getOrAddPeer(input.peer).setLimit(input, this.#nowMs)

      case 'pathChanged':
        return this.#peers.get(input.peer)?.onPathChanged()

      case 'linkEnded':
        this.#peers.delete(input.peer)
        return this.#download.forget(input.peer)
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

    return this.#forwarding.tryCharge(this.#getOrAddPeer(peer).forwardingBucket, bytes, this.#nowMs)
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
