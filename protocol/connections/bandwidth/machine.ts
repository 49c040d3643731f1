// Decides who may send how much now. A request first waits for the limits of its peer, then for its
// share of the upload. ../README.md describes it.
//
// Invariants
// 1. Each request gets exactly one grant.
// 2. Only a message for others, or one above the queue's limit, is refused. A refusal costs no tokens.

import type { Machine } from '../../core/base/machine-interface.ts'
import { LIVE_MS, WAITING_MESSAGES_MAX } from '../limits.ts'
import { Bucket } from './bucket.ts'
import { Line } from './line.ts'
import { Pacer } from './pacer.ts'
import { Shares } from './shares.ts'
import type { BandwidthConfig, BandwidthEffect, BandwidthInput, Limit, LinePolicy, Request } from './types.ts'

/** A paced stream sends this much time's worth at once, but at least one packet. */
const CHUNK_MS = 10
const CHUNK_BYTES_MIN = 1_000
/** A receiver repeats its limit well before it expires. */
const TELL_MS = LIVE_MS / 3
/** A line counts as slow for this long after it was congested. */
const SLOW_MS = 60_000
/** The limit for one peer never shrinks below this fraction of its setting. */
const CARRY_FACTOR_MIN = 0.05
const UNLIMITED = Number.POSITIVE_INFINITY

export class Bandwidth implements Machine<BandwidthInput, BandwidthEffect> {
  readonly #config: BandwidthConfig
  readonly #shares: Shares
  readonly #lines = new Map<string, Line>()
  /** Requests that wait for their peer's limits, earliest first. */
  readonly #delayed: { readonly request: Request; readonly atMs: number }[] = []
  readonly #carried = new Bucket()
  #carriedBytes = 0
  #carryFactor = 1
  #adaptedAtMs: number | undefined
  #nowMs = 0
  #effects: BandwidthEffect[] = []

  constructor(config: BandwidthConfig) {
    this.#config = config
    this.#shares = new Shares(config.settings)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#delayed[0]?.atMs ?? UNLIMITED, this.#shares.readyAtMs)
    return atMs === UNLIMITED ? undefined : Math.ceil(atMs)
  }

  /** Returns false if a stream need not ask, because no limit applies to it. */
  limitsStream(peer: string, share: Request['share'], nowMs: number): boolean {
    const { uploadKbps, peerUploadKbps } = this.#config.settings
    const askedKbps = this.#limitOf(peer, nowMs)?.kbps ?? UNLIMITED
    return Math.min(uploadKbps, peerUploadKbps, askedKbps) < UNLIMITED || this.#yields(peer, share, nowMs)
  }

  /** The latest rate of our streams to the peer. Undefined until they have moved data for a second. */
  measuredKbps(peer: string): number | undefined {
    return this.#lines.get(peer)?.measuredKbps
  }

  policy(peer: string, nowMs: number): LinePolicy {
    const { uploadKbps, peerUploadKbps, slowKbps, slowGatherMs, farMs, farGatherMs } = this.#config.settings
    const congested = this.#lines.get(peer)?.pacer?.congested
    const lineKbps = congested !== undefined && nowMs < congested.atMs + SLOW_MS ? congested.kbps : UNLIMITED
    if (Math.min(uploadKbps, peerUploadKbps, lineKbps) < slowKbps)
      return { gatherMs: slowGatherMs, repeats: false, isSlow: true }
    const isFar = (this.#config.roundTripOf(peer) ?? 0) > farMs
    return { gatherMs: isFar ? farGatherMs : 0, repeats: isFar, isSlow: false }
  }

  receive(input: BandwidthInput, nowMs: number): readonly BandwidthEffect[] {
    this.#nowMs = nowMs
    this.#effects = []
    this.#receive(input)
    const due = this.#delayed.findIndex(({ atMs }) => atMs > nowMs)
    for (const { request } of this.#delayed.splice(0, due < 0 ? UNLIMITED : due)) this.#shares.push(request)
    for (let next = this.#shares.shift(nowMs); next !== undefined; next = this.#shares.shift(nowMs))
      this.#effects.push({ kind: 'grant', ticket: next.ticket, bytes: next.bytes })
    return this.#effects
  }

  #receive(input: BandwidthInput): void {
    switch (input.kind) {
      case 'message':
        return this.#message(input, input.forOthers)
      case 'stream':
        return this.#stream(input)
      case 'moved':
        if (input.isOurs) return this.#line(input.peer).acknowledged(input.bytes, this.#nowMs)
        return this.#tellLimit(input.peer)
      case 'probed':
        return this.#lines.get(input.peer)?.pacer?.probed(this.#config.settings.queueDelayMs, this.#nowMs)
      case 'limit':
        this.#line(input.peer).limit = {
          isLive: input.isLive,
          kbps: input.kbps,
          untilMs: this.#nowMs + LIVE_MS,
        }
        return
      case 'linkChanged':
        if (input.hasEnded) this.#lines.delete(input.peer)
        else if (this.#lines.has(input.peer)) this.#line(input.peer).pacer = undefined
    }
  }

  // ---- messages ----------------------------------------------------------------------------------

  #message(request: Request, forOthers: boolean): void {
    const { ticket, peer, bytes, priority } = request
    const { peerUploadKbps, burstMs } = this.#config.settings
    const line = this.#line(peer)
    const { gatherMs, isSlow } = this.policy(peer, this.#nowMs)
    const isUrgent = priority === 'critical' || priority === 'high'
    const isFull = this.#delayed.length + this.#shares.length >= WAITING_MESSAGES_MAX
    if (isFull || (forOthers && ((isSlow && !isUrgent) || !this.#carries(line, bytes))))
      return void this.#effects.push({ kind: 'grant', ticket, bytes: 0 })
    const atMs = line.upload.reserve(bytes, peerUploadKbps, burstMs, this.#nowMs)
    if (priority === 'critical') return this.#delay(request, atMs)
    if (line.gatherUntilMs <= this.#nowMs) line.gatherUntilMs = this.#nowMs + gatherMs
    this.#delay(request, Math.max(atMs, line.gatherUntilMs))
  }

  /** Takes the bytes from the client's bucket and from the peer's, or from neither. */
  #carries(line: Line, bytes: number): boolean {
    const { carryKbps, peerCarryKbps, burstMs } = this.#config.settings
    this.#adapt()
    const buckets = [
      [this.#carried, carryKbps],
      [line.carried, peerCarryKbps * this.#carryFactor],
    ] as const
    if (buckets.some(([bucket, kbps]) => bucket.readyAtMs(bytes, kbps, burstMs) > this.#nowMs)) return false
    for (const [bucket, kbps] of buckets) bucket.take(bytes, kbps, this.#nowMs)
    this.#carriedBytes += bytes
    return true
  }

  /** Shrinks the limit of each peer while the client's is busy, so that a few peers cannot use it up. */
  #adapt(): void {
    const { carryKbps, adaptMs, busyAbove, busyFactor, quietBelow, quietFactor } = this.#config.settings
    this.#adaptedAtMs ??= this.#nowMs
    const passedMs = this.#nowMs - this.#adaptedAtMs
    if (passedMs < adaptMs) return
    const use = (this.#carriedBytes * 8) / passedMs / carryKbps
    const step = use > busyAbove ? busyFactor : use < quietBelow ? quietFactor : 1
    const factor = this.#carryFactor * step ** Math.floor(passedMs / adaptMs)
    this.#carryFactor = Math.min(1, Math.max(CARRY_FACTOR_MIN, factor))
    this.#carriedBytes = 0
    this.#adaptedAtMs = this.#nowMs
  }

  // ---- streams -----------------------------------------------------------------------------------

  #stream(request: Request): void {
    const { peer, share } = request
    const { uploadKbps, peerUploadKbps, burstMs } = this.#config.settings
    const nowMs = this.#nowMs
    const line = this.#line(peer)
    const askedKbps = this.#limitOf(peer, nowMs)?.kbps ?? UNLIMITED
    const pacer = this.#yields(peer, share, nowMs) ? this.#pacerOf(peer) : undefined
    if (pacer?.probes(nowMs)) this.#effects.push({ kind: 'probe', peer })
    const kbps = Math.min(uploadKbps, peerUploadKbps, askedKbps, pacer?.kbps ?? UNLIMITED)
    const bytes = Math.min(request.bytes, Math.max(CHUNK_BYTES_MIN, Math.floor((kbps * CHUNK_MS) / 8)))
    const atMs = Math.max(
      line.upload.reserve(bytes, peerUploadKbps, burstMs, nowMs),
      line.asked.reserve(bytes, askedKbps, burstMs, nowMs),
      pacer?.reserve(bytes, nowMs) ?? nowMs,
    )
    this.#delay({ ...request, bytes }, atMs)
  }

  #pacerOf(peer: string): Pacer {
    const line = this.#line(peer)
    line.pacer ??= new Pacer(this.#config.roundTripOf(peer))
    return line.pacer
  }

  /** Bulk yields to live traffic at either end, because the narrow part of the line may be at either. */
  #yields(peer: string, share: Request['share'], nowMs: number): boolean {
    if (share !== 'bulk' || this.#config.settings.bulkYields === 'never') return false
    return this.#isLive || this.#limitOf(peer, nowMs)?.isLive === true
  }

  get #isLive(): boolean {
    const { bulkYields } = this.#config.settings
    return bulkYields === 'always' || (bulkYields === 'auto' && this.#config.isLive())
  }

  /** Only a sender can keep a queue short, so a receiver tells its senders what it needs. */
  #tellLimit(peer: string): void {
    const { downloadKbps, peerDownloadKbps } = this.#config.settings
    const line = this.#line(peer)
    line.receivedAtMs = this.#nowMs
    if (this.#nowMs < line.toldAtMs + TELL_MS) return
    const senders = [...this.#lines.values()].filter(
      ({ receivedAtMs }) => this.#nowMs < receivedAtMs + TELL_MS,
    )
    const limit = { isLive: this.#isLive, kbps: Math.min(peerDownloadKbps, downloadKbps / senders.length) }
    if (!limit.isLive && limit.kbps === UNLIMITED) return
    line.toldAtMs = this.#nowMs
    this.#effects.push({ kind: 'limit', peer, ...limit })
  }

  #limitOf(peer: string, nowMs: number): Limit | undefined {
    const limit = this.#lines.get(peer)?.limit
    return limit !== undefined && nowMs < limit.untilMs ? limit : undefined
  }

  #delay(request: Request, atMs: number): void {
    this.#delayed.splice(this.#delayed.findLastIndex((other) => other.atMs <= atMs) + 1, 0, { request, atMs })
  }

  #line(peer: string): Line {
    const line = this.#lines.get(peer) ?? new Line()
    this.#lines.set(peer, line)
    return line
  }
}
