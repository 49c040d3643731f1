// The rate limits and measurements that the bandwidth machine (machine.ts) keeps for one peer. Each
// `reserve` method charges one limit, and returns the time at which that limit allows the send.

import { PRIORITIES, type Priority } from '../../../core/base/containers/priority-queue.ts'
import { LIVE_MS } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'
import { Pacer } from './pacer.ts'
import type { Limit } from './types.ts'

export const UNLIMITED = Number.POSITIVE_INFINITY

/** Length of a throughput sample. A pause of the same length discards the sample. */
const SAMPLE_MS = 1_000
const KILOBIT_BYTES = 125

export class PeerState {
  /** Limits what we forward to this peer on behalf of others. */
  readonly forwardingBucket = new Bucket()
  readonly #settings: ConnectionSettings

  // What we send to the peer counts against both our upload limit and its download limit.
  readonly #uploadBucket = new Bucket()
  readonly #downloadBucket = new Bucket()
  /** Each priority has its own bucket for `sendsPerSecond`. */
  readonly #sendBuckets = PRIORITIES.map(() => new Bucket())
  #batchEndsAtMs = 0
  #pacer: Pacer | undefined

  // What the peer has told us about itself.
  #downloadLimitKbps = UNLIMITED
  #liveUntilMs = Number.NEGATIVE_INFINITY

  // The measurement of throughput: the last result, and the sample in progress.
  #measuredKbps: number | undefined
  #sample: { readonly startMs: number; lastAckMs: number; bytes: number } | undefined

  constructor(settings: ConnectionSettings) {
    this.#settings = settings
  }

  /** The download limit that the peer has asked us to observe. */
  get limitKbps(): number {
    return this.#downloadLimitKbps
  }

  /** The throughput of our streams in the last complete sample, if there has been one. */
  get measuredKbps(): number | undefined {
    return this.#measuredKbps
  }

  /** Slows bulk streams down to make way for a call or a game. Undefined until that is needed. */
  get pacer(): Pacer | undefined {
    return this.#pacer
  }

  getOrCreatePacer(roundTripMs: number | undefined): Pacer {
    this.#pacer ??= new Pacer(roundTripMs)
    return this.#pacer
  }

  /** The pacer's measurements do not apply to the new path, so it starts afresh. */
  onPathChanged(): void {
    this.#pacer = undefined
  }

  setLimit({ kbps, isLive }: Limit, nowMs: number): void {
    this.#downloadLimitKbps = kbps
    this.#liveUntilMs = nowMs + (isLive ? LIVE_MS : 0)
  }

  /** Returns true if the peer has recently said that it is in a call, a game or a live stream. */
  hasLiveTraffic(nowMs: number): boolean {
    return nowMs < this.#liveUntilMs
  }

  /** Charges our upload limit per peer. */
  reserveUpload(bytes: number, nowMs: number): number {
    const { peerUploadKbps, burstMs } = this.#settings
    return this.#uploadBucket.reserve(bytes, peerUploadKbps, burstMs, nowMs)
  }

  /** Charges bytes that we send to the peer's download limit. */
  reserveDownload(bytes: number, nowMs: number): number {
    return this.#downloadBucket.reserve(
      bytes,
      this.#downloadLimitKbps,
      this.#settings.burstMs,
      nowMs,
    )
  }

  /** Charges one message to `sendsPerSecond`. */
  reserveSend(priority: Priority, nowMs: number): number {
    const { sendsPerSecond, priorityRatio, burstMs } = this.#settings

    // `PRIORITIES` lists the highest priority first.
    const rank = PRIORITIES.indexOf(priority)
    const levelsAboveNormal = PRIORITIES.indexOf('normal') - rank

    // Each priority may send `priorityRatio` times as many messages as the next lower one.
    const perSecond = sendsPerSecond * priorityRatio ** levelsAboveNormal

    // `Bucket` takes its rate in kilobits per second. Charging each message as one kilobit turns
    // that into messages per second.
    return this.#sendBuckets[rank]?.reserve(KILOBIT_BYTES, perSecond, burstMs, nowMs) ?? 0
  }

  /** Returns when the current batch of messages is sent. If there is none, this starts one. */
  joinBatch(batchMs: number, nowMs: number): number {
    if (this.#batchEndsAtMs <= nowMs) {
      this.#batchEndsAtMs = nowMs + batchMs
    }

    return this.#batchEndsAtMs
  }

  /** Counts stream data that the peer has acknowledged towards the measured throughput. */
  recordAcknowledged(bytes: number, nowMs: number): void {
    const sample = this.#sample
    if (sample === undefined || nowMs - sample.lastAckMs >= SAMPLE_MS) {
      return this.#startSample(nowMs)
    }

    sample.bytes += bytes
    sample.lastAckMs = nowMs

    const elapsedMs = nowMs - sample.startMs
    if (elapsedMs >= SAMPLE_MS) {
      this.#measuredKbps = (sample.bytes * 8) / elapsedMs
      this.#startSample(nowMs)
    }
  }

  #startSample(nowMs: number): void {
    this.#sample = { startMs: nowMs, lastAckMs: nowMs, bytes: 0 }
  }
}
