// Watches the traffic of a link while it has a direct connection. It measures that connection's
// jitter and loss, compares it with the relay (path-choice.ts), and repeats datagrams if the
// application has asked for error correction.

import type { PathName } from '../../../core/base/traffic.ts'
import type { DirectWatch } from '../../../core/link/direct-watch.ts'
import type { Part, PartOf } from '../../../core/link/frames.ts'
import { type LinkObserver, TICKS_PER_MS, toTicks } from '../../../core/link/machine.ts'
import { PATHS, PathChoice, type PathPrices, RETRANSMITTED_MS } from './path-choice.ts'

/** Approximate number of pongs over which the loss is averaged. */
const AVERAGED_PONGS = 32

interface PathMonitorOptions {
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

    if (this.#direct.isBusy) {
      this.#choice.onDirectBusy(nowMs)
    }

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

// ---- forward error correction -------------------------------------------------------------------

/** With two copies, a loss of 10% becomes one of 0.1%. */
const COPIES = 2
/** A larger datagram would need several packets together with its copies. */
const REPEATED_BYTES_MAX = 300
/** Datagrams that are sent closer together probably share a packet, and would be lost together. */
const SPACING_MS = 4
/** An older datagram is out of date. */
const AGE_MAX_MS = 500
/** A link remembers only its last 64 datagrams, and drops any copy of an earlier one. */
const RECENT_MAX = 32

interface RecentDatagram {
  readonly part: PartOf<'datagram'>
  readonly untilMs: number
  /** When the original or its latest copy was sent. */
  sentAtMs: number
  copiesLeft: number
}

/**
 * As in RFC 2198, copies of a datagram travel with later ones. The receiver needs nothing for this,
 * since a link drops every datagram that it has had before. A relay needs no copies, because it
 * runs over TCP. This is off by default, because WebRTC retransmits a lost datagram twice, and we
 * have measured no gain on top of that (docs/measurements.md).
 */
class Repeater {
  #recent: RecentDatagram[] = []

  /** Call this for each new datagram. Returns the copies of earlier ones to send with it. */
  copiesWith(part: PartOf<'datagram'>, nowMs: number): PartOf<'datagram'>[] {
    this.#recent = this.#recent
      .filter(({ copiesLeft, untilMs }) => copiesLeft > 0 && nowMs < untilMs)
      .slice(-RECENT_MAX)

    const due = this.#recent.filter(({ sentAtMs }) => nowMs >= sentAtMs + SPACING_MS)
    for (const recent of due) {
      recent.sentAtMs = nowMs
      recent.copiesLeft--
    }

    if (part.data.length <= REPEATED_BYTES_MAX) {
      this.#recent.push({ part, untilMs: nowMs + AGE_MAX_MS, sentAtMs: nowMs, copiesLeft: COPIES })
    }

    return due.map((recent) => recent.part)
  }
}
