// Finds out whether a direct carrier works. It can stop without closing, for example when a phone
// changes its network, so we ping it: often while it carries something, and rarely when it is idle.
//
// It is *silent* when several pings in a row have had no answer. Counting pings, instead of time,
// keeps a page that was frozen itself from blaming the carrier. An answer also waits behind the
// messages in both directions, so a carrier that is busy with them gets more time.

import { NEVER } from '../base/units.ts'
import { type LinkSettings, PATH_PING_MS } from './limits.ts'

const UNANSWERED_PINGS_MAX = 3

/** The interval between pings while we are sending, and the shortest wait for an answer. */
const SENDING_PING_MS = 300
/** The same for a busy carrier, whose uplink may hold a burst for each member of a room. */
const BUSY_PING_MS = 1_000
const SILENT_PING_MS = 1_000

/** Many NATs forget a UDP mapping after 30 seconds. */
const IDLE_PING_MS = 25_000
const IDLE_AFTER_MS = 10_000

export class DirectWatch {
  roundTripMs: number | undefined
  /** Undefined while the carrier answers. */
  silentSinceMs: number | undefined
  /** True while the next answer may have to wait behind messages. */
  isBusy = false

  readonly #settings: LinkSettings
  readonly #isHeld: () => boolean
  #pingedAtMs = Number.NEGATIVE_INFINITY
  #answeredAtMs: number
  #usedAtMs: number
  #unansweredPings = 0
  #wasBusySinceAnswer = false

  /** A carrier that a feature holds never counts as idle. */
  constructor(settings: LinkSettings, isHeld: () => boolean, nowMs: number) {
    this.#settings = settings
    this.#isHeld = isHeld
    this.#answeredAtMs = nowMs
    this.#usedAtMs = nowMs
  }

  get pingAtMs(): number {
    return Math.max(0, this.#pingedAtMs + this.#intervalMs)
  }

  get #intervalMs(): number {
    if (this.silentSinceMs !== undefined) {
      return SILENT_PING_MS
    }

    if (this.#unansweredPings > 0 || this.#usedAtMs > this.#pingedAtMs) {
      return Math.max(this.isBusy ? BUSY_PING_MS : SENDING_PING_MS, 1.5 * (this.roundTripMs ?? 0))
    }

    const activeMs = this.#settings.pingIntervalMs ?? PATH_PING_MS
    const isIdle = this.#pingedAtMs > this.#usedAtMs + IDLE_AFTER_MS && !this.#isHeld()
    return isIdle ? Math.max(activeMs, IDLE_PING_MS) : activeMs
  }

  /** Nothing is expected on an idle carrier, so one that has missed no ping is alive right now. */
  aliveAtMs(nowMs: number): number {
    return this.#unansweredPings > 1 ? this.#answeredAtMs : nowMs
  }

  /** Call this when the carrier takes data, or when there is reason to doubt it. */
  onUsed(nowMs: number): void {
    this.#usedAtMs = nowMs
  }

  onBusy(): void {
    this.isBusy = true
    this.#wasBusySinceAnswer = true
  }

  /** Returns true if a ping is due, and counts it as sent. */
  takePing(nowMs: number): boolean {
    if (nowMs < this.pingAtMs) {
      return false
    }

    // An idle carrier has counted as alive until now, although its last answer is long ago.
    if (this.#unansweredPings === 0) {
      this.#answeredAtMs = Math.max(this.#answeredAtMs, nowMs - PATH_PING_MS)
    }

    if (this.#unansweredPings++ === UNANSWERED_PINGS_MAX) {
      this.silentSinceMs = nowMs
    }

    this.#pingedAtMs = nowMs
    return true
  }

  /** Call this for a pong or an acknowledgement, which show that both directions work. */
  onAnswer(nowMs: number, roundTripMs?: number): void {
    this.#answeredAtMs = nowMs
    this.#unansweredPings = 0
    this.silentSinceMs = undefined

    // An answer can arrive between two packets of a burst, so it takes another to end that.
    this.isBusy = this.#wasBusySinceAnswer
    this.#wasBusySinceAnswer = false

    // An answer may have waited for a frozen page, so a single one must not count for too much.
    if (roundTripMs !== undefined) {
      const plausibleMs = 2 * (this.roundTripMs ?? NEVER) + SENDING_PING_MS
      this.roundTripMs = smoothed(this.roundTripMs, Math.min(roundTripMs, plausibleMs))
    }
  }
}

/**
 * An exponential moving average of round-trip times. Each new sample has a weight of one quarter,
 * so a few slow initial samples soon stop affecting the average.
 */
export function smoothed(known: number | undefined, sample: number): number {
  return known === undefined ? sample : known + (sample - known) / 4
}
