// Chooses between a working direct path and the relay, by round-trip time, packet loss and price.
// To compare the paths, a link pings both at the same moment, so that a busy page delays both
// equally. Pings on the relay cost money, so a link sends none while it is nearly idle, or while
// the direct path that it has chosen is good. See README.md.

import type { PathName } from '../../../core/base/traffic.ts'
import { KIB, LONG_AGO, NEVER } from '../../../core/base/units.ts'

export const PATHS = ['direct', 'relay'] as const

type PerPath = Record<PathName, number>

/** One percent of packet loss counts as this much additional round-trip time. */
const PENALTY_MS_PER_LOSS_PERCENT = 20
/** The cheaper path is preferred as long as it is slower by no more than this margin. */
const CHEAPER_WITHIN_MS = 20
/** A path that is not cheaper must be faster by this much more, so that links do not flap. */
const HYSTERESIS_MS = 10
/** After the link's first choice, such a path must also be faster by this fraction. */
const MIN_GAIN_FRACTION = 0.2
/** The unused path must win this many comparisons in a row before the link switches to it. */
const SWITCH_WINS = 3

/**
 * A direct path is good while its round trip, with twice its jitter, stays within this time. The
 * little that the relay could then gain is not worth pinging it for as long as the link lives.
 */
const GOOD_DIRECT_MS = 150

/** The interval between comparisons until the first choice, and while the unused path wins. */
const COMPARE_SOON_MS = 300
/** The interval for a busy link that uses the relay, or is likely to switch to it. */
const COMPARE_OFTEN_MS = 2_000
/** The interval for other links, provided that they carry enough messages. */
export const COMPARE_EVERY_MS = 30_000
/**
 * Minimum number of messages that a quiet link must carry between comparisons. A comparison costs
 * two relayed messages, so more frequent probing would cost more than relaying everything.
 */
const COMPARE_AFTER_MESSAGES = 32
/** The round-trip time that is assumed if a pong never arrives. */
const COMPARE_TIMEOUT_MS = 2_000
/**
 * Above this throughput a link always uses the direct path, because rooms limit the bandwidth of
 * their members. Comparisons are paused while the throughput is that high, because pings would
 * mostly measure the time spent behind the link's own data.
 */
const BULK_BYTES_PER_SECOND = 128 * KIB
/** A link stays on the direct path for this long after it has carried bulk traffic. */
const BULK_HOLD_MS = 2_000
/** The relay counts as silent after four round trips without an answer, within these bounds. */
const RELAY_SILENCE_MIN_MS = 500
const RELAY_SILENCE_MAX_MS = 1_500
/** A link is busy if its last two messages were less than this far apart. */
const BUSY_GAP_MS = 2_000

/**
 * Returns the cents per GB of each path. A relay that costs `Infinity` is used only while the
 * direct path does not work.
 */
export type PathPrices = () => Readonly<PerPath>

interface Comparison {
  /** Has an entry for each path whose pong has arrived. */
  readonly roundTripMs: Partial<PerPath>
}

/** The price of a relay that may be used only while the direct path does not work. */
const UNAFFORDABLE = Number.POSITIVE_INFINITY

/** Measures the link's traffic, which determines how often comparing is worth its cost. */
class TrafficMeter {
  messagesSinceComparison = 0
  isBusy = false
  #lastDataAtMs = LONG_AGO
  /** The bytes that the link has carried in the current second. */
  #throughput = { fromMs: LONG_AGO, bytes: 0 }

  get isBulk(): boolean {
    return this.#throughput.bytes > BULK_BYTES_PER_SECOND
  }

  record(bytes: number, nowMs: number): void {
    this.messagesSinceComparison++
    this.isBusy = nowMs - this.#lastDataAtMs < BUSY_GAP_MS
    this.#lastDataAtMs = nowMs

    if (nowMs - this.#throughput.fromMs >= 1_000) {
      this.#throughput = { fromMs: nowMs, bytes: 0 }
    }

    this.#throughput.bytes += bytes
  }
}

export class PathChoice {
  /** The path on which we send. */
  path: PathName = 'direct'
  readonly #prices: PathPrices
  readonly #loss = new LossEstimator()
  readonly #traffic = new TrafficMeter()

  // The comparisons
  #areBothPathsUsable = false
  /** A pessimistic estimate of the direct path's round trip, from when that path last worked. */
  #directMs = 0
  #comparison: Comparison | undefined
  #comparedAtMs = LONG_AGO
  #pausedUntilMs = LONG_AGO
  #lastRoundTripMs: PerPath | undefined
  /** How many comparisons in a row the unused path has won. */
  #consecutiveWins = 0
  /** True once comparisons have chosen a path. */
  #hasMadeFirstChoice = false

  /** When we sent the oldest unanswered data on the relay, while the relay is the chosen path. */
  #relayUnansweredSinceMs: number | undefined

  constructor(prices: PathPrices) {
    this.#prices = prices
  }

  get wakeAtMs(): number {
    return Math.min(
      this.#relaySilentAtMs(),
      this.#comparisonDeadlineMs(),
      this.#nextComparisonAtMs(),
    )
  }

  /** Records application data that was sent or received. */
  onData(bytes: number, nowMs: number): void {
    this.#traffic.record(bytes, nowMs)

    if (this.#traffic.isBulk) {
      this.#forceDirectUntil(nowMs + BULK_HOLD_MS)
    }
  }

  /** A slow path is full far below the rate of bulk, and its pings then measure our own queue. */
  onDirectBusy(nowMs: number): void {
    if (this.path === 'direct') {
      this.#forceDirectUntil(nowMs + BULK_HOLD_MS)
    }
  }

  /** Records that a frame which expects a response was sent on the relay. */
  onRelaySent(nowMs: number): void {
    if (this.path === 'relay') {
      this.#relayUnansweredSinceMs ??= nowMs
    }
  }

  onRelayAck(): void {
    this.#relayUnansweredSinceMs = undefined
  }

  /** Records a pong of the latest comparison. */
  onPong(path: PathName, nowMs: number): void {
    const comparison = this.#comparison
    if (comparison === undefined || path in comparison.roundTripMs) {
      return
    }

    const { roundTripMs } = comparison
    roundTripMs[path] = nowMs - this.#comparedAtMs

    if (path === 'relay') {
      this.#relayUnansweredSinceMs = undefined
    }

    if ('relay' in roundTripMs && 'direct' in roundTripMs) {
      this.#finishComparison(comparison)
    }
  }

  /**
   * Applies the timeouts, and the current state of both paths. `directMs` is a pessimistic estimate
   * of the direct path's round-trip time, or undefined while that path does not work.
   */
  advance(directMs: number | undefined, isRelayUp: boolean, nowMs: number): void {
    const canRelay = isRelayUp && this.#prices().relay !== UNAFFORDABLE
    if (!canRelay) {
      this.#switchTo('direct')
    }

    this.#areBothPathsUsable = canRelay && directMs !== undefined
    this.#directMs = directMs ?? this.#directMs

    // With only one usable path, there is nothing to compare.
    if (!this.#areBothPathsUsable) {
      this.#consecutiveWins = 0
      this.#comparison = undefined
    }

    // The relay has stopped answering, so we go back to the direct path and stay there for a while.
    if (nowMs >= this.#relaySilentAtMs()) {
      this.#forceDirectUntil(nowMs + COMPARE_EVERY_MS)
    }

    // A comparison that has timed out ends with the pongs that have arrived.
    if (this.#comparison !== undefined && nowMs >= this.#comparisonDeadlineMs()) {
      this.#finishComparison(this.#comparison)
    }
  }

  /** If a comparison is due, starts it, and returns true to have both paths pinged. */
  compareIfDue(nowMs: number): boolean {
    if (nowMs < this.#nextComparisonAtMs()) {
      return false
    }

    this.#comparison = { roundTripMs: {} }
    this.#comparedAtMs = nowMs
    this.#traffic.messagesSinceComparison = 0
    this.onRelaySent(nowMs)

    return true
  }

  /** Returns to the direct path, and suspends comparisons until the given time. */
  #forceDirectUntil(untilMs: number): void {
    this.#pausedUntilMs = Math.max(this.#pausedUntilMs, untilMs)
    this.#comparison = undefined
    this.#switchTo('direct')
  }

  #switchTo(path: PathName): void {
    this.path = path
    this.#consecutiveWins = 0
    this.#relayUnansweredSinceMs = undefined
  }

  #finishComparison(comparison: Comparison): void {
    const roundTripMs = {
      direct: comparison.roundTripMs.direct ?? COMPARE_TIMEOUT_MS,
      relay: comparison.roundTripMs.relay ?? COMPARE_TIMEOUT_MS,
    }

    this.#loss.add(roundTripMs, this.#lastRoundTripMs ?? roundTripMs)
    this.#lastRoundTripMs = roundTripMs
    this.#comparison = undefined

    // One win confirms the current path, but the other path needs several in a row.
    if (!this.#doesOtherPathWin(roundTripMs)) {
      this.#consecutiveWins = 0
      this.#hasMadeFirstChoice = true
    } else if (++this.#consecutiveWins === SWITCH_WINS) {
      this.#switchTo(otherPath(this.path))
      this.#hasMadeFirstChoice = true
    }
  }

  /** Returns true if the unused path is the better choice, given these round-trip times. */
  #doesOtherPathWin(roundTripMs: PerPath): boolean {
    // Loss, a fraction from 0 to 1, counts as additional delay.
    const effectiveMs = (path: PathName) =>
      roundTripMs[path] + 100 * this.#loss.get(path) * PENALTY_MS_PER_LOSS_PERCENT

    const other = otherPath(this.path)
    const gainMs = effectiveMs(this.path) - effectiveMs(other)

    // A cheaper path may be slightly slower. Any other path must be clearly faster.
    const cents = this.#prices()
    if (cents[other] < cents[this.path]) {
      return gainMs >= -CHEAPER_WITHIN_MS
    }

    // Requiring a relative gain keeps a link from flapping between paths. That margin does not
    // apply to the first choice after the direct path has opened.
    const relativeMarginMs = this.#hasMadeFirstChoice
      ? MIN_GAIN_FRACTION * effectiveMs(this.path)
      : 0
    return gainMs > CHEAPER_WITHIN_MS + HYSTERESIS_MS && gainMs >= relativeMarginMs
  }

  #comparisonDeadlineMs(): number {
    return this.#comparison === undefined ? NEVER : this.#comparedAtMs + COMPARE_TIMEOUT_MS
  }

  #nextComparisonAtMs(): number {
    if (!this.#areBothPathsUsable || this.#comparison !== undefined) {
      return NEVER
    }

    const intervalMs = this.#intervalMs(this.#directMs)
    if (intervalMs === NEVER) {
      return NEVER
    }

    return Math.max(this.#pausedUntilMs, this.#comparedAtMs + intervalMs)
  }

  /** Returns the time from the last comparison to the next, or NEVER if none is worth its cost. */
  #intervalMs(directMs: number): number {
    const isOnRelay = this.path === 'relay'

    // There is nothing to compare if even a relay without any delay would lose.
    if (!isOnRelay && !this.#doesOtherPathWin({ direct: directMs, relay: 0 })) {
      return NEVER
    }

    const needsQuickAnswer = this.#consecutiveWins > 0 || !this.#hasMadeFirstChoice
    if (needsQuickAnswer) {
      return COMPARE_SOON_MS
    }

    // The direct path has free pings of its own, which tell us when it gets worse.
    const cents = this.#prices()
    const isDirectGood = directMs <= GOOD_DIRECT_MS && cents.direct <= cents.relay
    if (!isOnRelay && isDirectGood) {
      return NEVER
    }

    const { messagesSinceComparison, isBusy } = this.#traffic
    const isIdle = messagesSinceComparison === 0
    if (isIdle) {
      return NEVER
    }

    const relayMs = this.#lastRoundTripMs?.relay ?? 0
    const isSwitchLikely = this.#doesOtherPathWin({ direct: directMs, relay: relayMs })
    if (isBusy && (isOnRelay || isSwitchLikely)) {
      return COMPARE_OFTEN_MS
    }

    return messagesSinceComparison < COMPARE_AFTER_MESSAGES ? NEVER : COMPARE_EVERY_MS
  }

  #relaySilentAtMs(): number {
    const relayMs = this.#lastRoundTripMs?.relay ?? 0
    const waitMs = Math.min(RELAY_SILENCE_MAX_MS, Math.max(RELAY_SILENCE_MIN_MS, 4 * relayMs))

    return (this.#relayUnansweredSinceMs ?? NEVER) + waitMs
  }
}

function otherPath(path: PathName): PathName {
  return path === 'relay' ? 'direct' : 'relay'
}

// ---- packet loss --------------------------------------------------------------------------------

/**
 * A pong whose round trip exceeds the previous one by this margin was probably retransmitted, since
 * TCP and SCTP wait at least this long before they retransmit.
 */
export const RETRANSMITTED_MS = 200
/** Approximate number of pings over which the loss rate is averaged. */
const AVERAGED_PINGS = 32

/**
 * Both paths retransmit, so a lost packet shows up as a single late pong. If both pongs are late, a
 * page was busy, and if the next pong is late too, the route has changed. Neither counts as loss.
 */
class LossEstimator {
  readonly #lossRate: PerPath = { direct: 0, relay: 0 }
  /** The path whose last pong was late. Undefined if both were late, or neither was. */
  #latePath: PathName | undefined

  /** Returns the fraction of packets that a path loses. A single loss says nothing, so it is 0. */
  get(path: PathName): number {
    return Math.max(0, this.#lossRate[path] - 1 / AVERAGED_PINGS)
  }

  /** Takes the round trips of the latest pair of pings, and of the pair before it. */
  add(latestMs: PerPath, previousMs: PerPath): void {
    const riseMs = (path: PathName) => latestMs[path] - previousMs[path]

    for (const path of PATHS) {
      // The last pong was late and this one is quick again, so the late one was retransmitted.
      const wasLost = this.#latePath === path && riseMs(path) < -RETRANSMITTED_MS
      const sample = wasLost ? 1 : 0
      this.#lossRate[path] += (sample - this.#lossRate[path]) / AVERAGED_PINGS
    }

    const late = PATHS.filter((path) => riseMs(path) > RETRANSMITTED_MS)
    this.#latePath = late.length === 1 ? late[0] : undefined
  }
}
