// Finds the highest rate at which bulk streams do not delay calls and games. Like LEDBAT (RFC
// 6817), it treats any round-trip time above the lowest one as queueing delay, and slows down until
// that delay is small. WebRTC's own congestion control is not enough, because it only slows down
// when the queue overflows.
//
// The bandwidth machine (machine.ts) creates a pacer for each peer whose bulk streams must make way
// for such traffic. The pacer has no timer. For each chunk, the machine calls `checkOverdueProbe`,
// sends a probe if `tryStartProbe` says so, and calls `reserve`. Only one probe is in flight at a
// time, and the machine reports its answer with `recordProbeAnswer`.

import { Bucket } from './bucket.ts'

/** The queueing delay that bulk streams may add. */
const ALLOWED_DELAY_MS = 25
const PROBE_INTERVAL_MS = 50
/**
 * A busy page or a wireless link delays only some probes, whereas congestion delays all of them. We
 * therefore measure the delay by the fastest of the last few probes.
 */
const FILTER_PROBES = 4
/** Jitter is a moving average over about this many probes. */
const JITTER_PROBES = 16
/** Caps each sample of the jitter, which limits the effect of outliers. */
const JITTER_SAMPLE_MAX_MS = 150
/**
 * Margins for a noisy link, as multiples of its jitter. The first is added to the delay that counts
 * as congestion, and the second to the time after which a probe is overdue.
 */
const CONGESTION_JITTER_FACTOR = 1.5
const OVERDUE_JITTER_FACTOR = 4
const START_KBPS = 200
/** The minimum rate, so that a file still makes progress while a call saturates the link. */
const FLOOR_KBPS = 32
/**
 * The fraction by which the rate grows after each probe. Growth is slower near the rate at which
 * the link was last congested.
 */
const FAST_GROWTH = 0.05
const SLOW_GROWTH = 0.007
/**
 * The minimum increase per probe while the rate is growing slowly. A busy page can be mistaken for
 * congestion, and with smaller steps the rate would take seconds to recover.
 */
const STEP_KBPS_MIN = 10
/**
 * A rate counts as near the congested rate if the ratio of the two is in this range. The range
 * extends further upwards, because the congested rate is underestimated by about 10%.
 */
const NEAR_CONGESTION_RATIO = { min: 0.85, max: 1.3 }
/**
 * After congestion, the rate is set far enough below the link's capacity that the queued packets
 * drain within this time.
 */
const DRAIN_MS = 500
/**
 * A probe is overdue if its answer is this much later than usual. That happens, for example, when a
 * call starts on a congested link.
 */
const OVERDUE_AFTER_MS = 150
/** While a probe is overdue, the rate is halved at this interval. */
const HALVING_INTERVAL_MS = 150
/**
 * Timers can fire late, so a sender may catch up with a burst. This is the size of that burst,
 * expressed as a duration.
 */
const BURST_MS = 20
/**
 * The base round-trip time is the minimum over the last one or two periods of this length, because
 * routes change.
 */
const BASE_PERIOD_MS = 60_000

interface Probe {
  readonly sentAtMs: number
  readonly roundTripMs: number
}

interface Congestion {
  /** The rate at which the link was congested. */
  readonly kbps: number
  readonly atMs: number
}

export class Pacer {
  #kbps = START_KBPS
  #lastCongestion: Congestion | undefined
  readonly #bucket = new Bucket()
  #probeSentAtMs = Number.NEGATIVE_INFINITY
  #isProbeInFlight = false
  /** The last `FILTER_PROBES` probes. The list is cleared when congestion is detected. */
  #recentProbes: readonly Probe[] = []
  /** The shortest round trips of the previous and the current `BASE_PERIOD_MS`. */
  #previousShortestMs: number
  #shortestMs: number
  #periodEndsAtMs = 0
  /** When the rate is next halved, if the current probe is still unanswered. */
  #overdueAtMs = 0
  #jitterMs = 0
  /**
   * True if a stream has had to wait since the last probe. If no stream has waited, the current
   * rate is untested and must not grow.
   */
  #hasStreamWaited = false

  constructor(roundTripMs = Number.POSITIVE_INFINITY) {
    this.#previousShortestMs = roundTripMs
    this.#shortestMs = roundTripMs
  }

  /** The rate at which bulk streams may send now. */
  get kbps(): number {
    return this.#kbps
  }

  get lastCongestion(): Congestion | undefined {
    return this.#lastCongestion
  }

  /** Returns when the bytes may be sent. */
  reserve(bytes: number, nowMs: number): number {
    const atMs = this.#bucket.reserve(bytes, this.#kbps, BURST_MS, nowMs)
    this.#hasStreamWaited ||= atMs > nowMs
    return atMs
  }

  /** Slows down if the last probe is overdue, which is an early sign of congestion. */
  checkOverdueProbe(nowMs: number): void {
    if (this.#isProbeInFlight && nowMs >= this.#overdueAtMs) {
      this.#kbps = Math.max(FLOOR_KBPS, this.#kbps / 2)
      this.#overdueAtMs = nowMs + HALVING_INTERVAL_MS
    }
  }

  /** Starts to time a probe if one is due. If this returns true, the caller must send it. */
  tryStartProbe(nowMs: number): boolean {
    if (this.#isProbeInFlight || nowMs - this.#probeSentAtMs < PROBE_INTERVAL_MS) {
      return false
    }

    this.#isProbeInFlight = true
    this.#probeSentAtMs = nowMs
    this.#overdueAtMs =
      nowMs + this.#baseRoundTripMs + OVERDUE_AFTER_MS + OVERDUE_JITTER_FACTOR * this.#jitterMs

    return true
  }

  /**
   * Handles an answered probe. Only delay beyond the link's jitter counts as congestion, so that
   * streams do not starve on a noisy link.
   */
  recordProbeAnswer(nowMs: number): void {
    if (!this.#isProbeInFlight) {
      return
    }

    this.#isProbeInFlight = false
    this.#recordRoundTrip(nowMs - this.#probeSentAtMs, nowMs)

    const delaysMs = this.#recentProbes.map(
      ({ roundTripMs }) => roundTripMs - this.#baseRoundTripMs,
    )

    // The link is congested if every probe of a full set was delayed.
    const shortestDelayMs = Math.min(...delaysMs)
    const congestedAboveMs = ALLOWED_DELAY_MS + CONGESTION_JITTER_FACTOR * this.#jitterMs
    const isCongested = delaysMs.length === FILTER_PROBES && shortestDelayMs > congestedAboveMs

    // It has room for more if the latest probe came back promptly.
    const latestDelayMs = delaysMs.at(-1) as number
    const isQueueShort = latestDelayMs < Math.max(ALLOWED_DELAY_MS, this.#jitterMs)

    if (isCongested) {
      this.#slowDown(this.#bottleneckKbps(), shortestDelayMs, nowMs)
    } else if (this.#hasStreamWaited && isQueueShort) {
      this.#speedUp()
    }

    this.#hasStreamWaited = false
  }

  /** Updates the base round trip, the jitter and the list of recent probes. */
  #recordRoundTrip(roundTripMs: number, nowMs: number): void {
    if (nowMs >= this.#periodEndsAtMs) {
      this.#previousShortestMs = this.#shortestMs
      this.#shortestMs = roundTripMs
      this.#periodEndsAtMs = nowMs + BASE_PERIOD_MS
    }

    this.#shortestMs = Math.min(this.#shortestMs, roundTripMs)

    // Jitter is the average change from one probe to the next.
    const previousMs = this.#recentProbes.at(-1)?.roundTripMs ?? roundTripMs
    const changeMs = Math.min(Math.abs(roundTripMs - previousMs), JITTER_SAMPLE_MAX_MS)
    this.#jitterMs += (changeMs - this.#jitterMs) / JITTER_PROBES

    const probe = { sentAtMs: this.#probeSentAtMs, roundTripMs }
    this.#recentProbes = [...this.#recentProbes, probe].slice(-FILTER_PROBES)
  }

  /**
   * When we send faster than the link drains, probes come back further apart than they were sent.
   * That ratio gives the link's rate.
   */
  #bottleneckKbps(): number {
    const first = this.#recentProbes[0] as Probe
    const last = this.#recentProbes.at(-1) as Probe
    const sentOverMs = last.sentAtMs - first.sentAtMs
    const addedDelayMs = last.roundTripMs - first.roundTripMs
    const answeredOverMs = sentOverMs + addedDelayMs

    // While the queue shrinks, answers bunch up. We cap the estimate at twice our rate.
    return (this.#kbps * sentOverMs) / Math.max(answeredOverMs, sentOverMs / 2)
  }

  #speedUp(): void {
    const fastStepKbps = this.#kbps * FAST_GROWTH
    const slowStepKbps = Math.max(STEP_KBPS_MIN, this.#kbps * SLOW_GROWTH)

    // At low rates, `STEP_KBPS_MIN` makes the slow step the larger one, so we take the smaller.
    this.#kbps += this.#isNearCongestion ? Math.min(slowStepKbps, fastStepKbps) : fastStepKbps
  }

  get #isNearCongestion(): boolean {
    if (this.#lastCongestion === undefined) {
      return false
    }

    const ratio = this.#kbps / this.#lastCongestion.kbps
    return ratio > NEAR_CONGESTION_RATIO.min && ratio < NEAR_CONGESTION_RATIO.max
  }

  /** Drops below the link's rate, by up to half, so that the queue can drain. */
  #slowDown(bottleneckKbps: number, delayMs: number, nowMs: number): void {
    this.#recentProbes = []
    this.#lastCongestion = { kbps: bottleneckKbps, atMs: nowMs }

    const drainingKbps = bottleneckKbps * (1 - Math.min(0.5, delayMs / DRAIN_MS))
    this.#kbps = Math.max(FLOOR_KBPS, Math.min(this.#kbps, drainingKbps))
  }

  get #baseRoundTripMs(): number {
    return Math.min(this.#previousShortestMs, this.#shortestMs)
  }
}
