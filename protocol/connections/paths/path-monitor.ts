// Watches the traffic of a link while it has a direct connection. It measures that connection's
// jitter and loss, compares it with the relay (path-choice.ts), and repeats datagrams if the
// application has asked for error correction.

import type { PathName } from '../../core/base/traffic.ts'
import type { DirectWatch } from '../../core/link/direct-watch.ts'
import type { Part, PartOf } from '../../core/link/frames.ts'
import { type LinkObserver, TICKS_PER_MS, toTicks } from '../../core/link/machine.ts'
import { Repeater } from '../error-correction.ts'
import { PATHS, RETRANSMITTED_MS } from './loss-estimator.ts'
import { PathChoice, type PathPrices } from './path-choice.ts'

/** Approximate number of pongs over which the loss is averaged. */
const AVERAGED_PONGS = 32

export interface PathMonitorOptions {
  readonly prices: PathPrices
  readonly repeatsDatagrams: () => boolean
}

export class PathMonitor implements LinkObserver {
  readonly #direct: DirectWatch
  readonly #options: PathMonitorOptions
  readonly #choice: PathChoice
  readonly #repeater = new Repeater()
  #copies: PartOf<'datagram'>[] = []
  /** What the pings of the latest comparison carry. */
  #comparedAt: number | undefined

  #jitterMs = 0
  #loss = 0
  #wasLate = false

  constructor(direct: DirectWatch, options: PathMonitorOptions) {
    this.#direct = direct
    this.#options = options
    this.#choice = new PathChoice(options.prices)
  }

  get prefersRelay(): boolean {
    return this.#choice.path === 'relay'
  }

  get wakeAtMs(): number {
    return this.#choice.wakeAtMs
  }

  get quality(): LinkObserver['quality'] {
    const isMeasured = this.#direct.roundTripMs !== undefined
    return isMeasured ? { jitterMs: this.#jitterMs, loss: this.#loss } : {}
  }

  onSent(part: Part, via: PathName, nowMs: number): void {
    this.#countData(part, nowMs)

    if (via === 'relay' && (part.kind === 'fragment' || part.kind === 'probe')) {
      this.#choice.onRelaySent(nowMs)
    }

    if (via === 'direct' && part.kind === 'datagram' && this.#options.repeatsDatagrams()) {
      this.#copies.push(...this.#repeater.copiesWith(part, nowMs))
    }
  }

  onReceived(part: Part, via: PathName, nowMs: number): void {
    this.#countData(part, nowMs)

    if (via === 'relay' && part.kind === 'ack') {
      this.#choice.onRelayAck()
    }

    if (part.kind === 'pong' && part.sentAt === this.#comparedAt) {
      this.#choice.onPong(via, nowMs)
    }

    if (part.kind === 'pong' && via === 'direct') {
      this.#addRoundTrip(nowMs - part.sentAt / TICKS_PER_MS)
    }
  }

  takeParts(isRelayUp: boolean, nowMs: number): [PathName, Part][] {
    const parts = this.#copies.splice(0).map((copy): [PathName, Part] => ['direct', copy])

    // High jitter suggests loss. Adding it makes a comparison, which measures the loss, more
    // likely.
    const { roundTripMs, silentSinceMs } = this.#direct
    const isKnownToWork = roundTripMs !== undefined && silentSinceMs === undefined
    const directMs = isKnownToWork ? roundTripMs + 2 * this.#jitterMs : undefined
    this.#choice.advance(directMs, isRelayUp, nowMs)

    if (this.#choice.compareIfDue(nowMs)) {
      const sentAt = toTicks(nowMs)
      this.#comparedAt = sentAt
      parts.push(...PATHS.map((path): [PathName, Part] => [path, { kind: 'ping', sentAt }]))
    }

    return parts
  }

  #countData(part: Part, nowMs: number): void {
    if ('data' in part) {
      this.#choice.onData(part.data.length, nowMs)
    }
  }

  /**
   * The jitter is computed as in TCP (RFC 6298). The connection retransmits, so a lost packet shows
   * up as a run of late pongs.
   */
  #addRoundTrip(roundTripMs: number): void {
    const riseMs = roundTripMs - (this.#direct.roundTripMs ?? roundTripMs)
    const isLate = riseMs > RETRANSMITTED_MS
    const lost = isLate && !this.#wasLate ? 1 : 0

    this.#jitterMs += (Math.abs(riseMs) - this.#jitterMs) / 4
    this.#loss += (lost - this.#loss) / AVERAGED_PONGS
    this.#wasLate = isLate
  }
}
