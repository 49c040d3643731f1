// Decides when to ping a direct path to see whether it still works. A path that works and has
// carried nothing for a while is *idle*, and is pinged only rarely.

import { type LinkSettings, PATH_SILENCE_MAX_MS, PATH_SILENCE_MIN_MS } from './limits.ts'

/** By default, a direct path in use is pinged if nothing has arrived on it for this long. */
export const PATH_PING_MS = 2_000
/** A path becomes idle once it has carried nothing, and has not been in doubt, for this long. */
const IDLE_AFTER_MS = 10_000
/** The ping interval of an idle path. Many NATs forget a UDP mapping after 30 seconds. */
const IDLE_PING_MS = 25_000
/**
 * One ping and its pong show both sides that an idle path works. The polite side therefore waits
 * this much longer before pinging, and normally receives the other's ping first.
 */
const POLITE_DELAY_MS = 2_000
/** A time that has always passed. */
const AT_ONCE = 0

export interface IdleOptions {
  /** True on exactly one side of the link. */
  readonly polite?: boolean
  /** The path is never idle while this returns true, however little it carries. */
  readonly isHeld?: () => boolean
}

export class PingSchedule {
  readonly #settings: Partial<LinkSettings>
  readonly #idleOptions: IdleOptions

  #activeAtMs = 0
  #isIdle = false
  #idleEndedAtMs = 0

  /** The number that our last ping carried, and that its pong repeats. */
  #token = 0
  #sentAtMs = 0
  #isUnanswered = false
  #isRequested = false
  /** True if an earlier ping was answered after we sent the last, whose pong may be as slow. */
  #isPongDelayed = false

  /** `settings` is read for each decision, so a change applies to the next ping. */
  constructor(settings: Partial<LinkSettings>, idleOptions: IdleOptions) {
    this.#settings = settings
    this.#idleOptions = idleOptions
  }

  /** Forgets the last ping of an earlier connection, and pings the new one at once. */
  reset(): void {
    this.#isUnanswered = false
    this.request()
  }

  /** Makes the next ping due now, unless one is on its way. */
  request(): void {
    this.#isRequested ||= !this.#isUnanswered
  }

  /** Keeps the path from being idle for a while, because it is in use or may have broken. */
  watchClosely(nowMs: number): void {
    this.#activeAtMs = nowMs
  }

  /** Decides whether the path is idle now. */
  advance(nowMs: number): void {
    const isIdle = nowMs >= this.#activeAtMs + IDLE_AFTER_MS && !this.#idleOptions.isHeld?.()
    if (this.#isIdle && !isIdle) {
      this.#idleEndedAtMs = nowMs
    }

    this.#isIdle = isIdle
  }

  /** Returns the last moment at which the path was idle. */
  lastIdleAtMs(nowMs: number): number {
    return this.#isIdle ? nowMs : this.#idleEndedAtMs
  }

  /** A path in doubt is pinged often. A healthy one is pinged only when nothing arrives on it. */
  dueAtMs(isInDoubt: boolean, receivedAtMs: number): number {
    if (this.#isRequested) {
      return AT_ONCE
    }

    if (isInDoubt) {
      // Only the pong of the last ping counts, so on a slow path we must wait for it.
      return this.#sentAtMs + (this.#isPongDelayed ? PATH_SILENCE_MAX_MS : PATH_SILENCE_MIN_MS)
    }

    const activeIntervalMs = this.#settings.pingIntervalMs ?? PATH_PING_MS
    const idleIntervalMs = IDLE_PING_MS + (this.#idleOptions.polite ? POLITE_DELAY_MS : 0)
    const intervalMs = this.#isIdle ? Math.max(activeIntervalMs, idleIntervalMs) : activeIntervalMs

    return Math.max(receivedAtMs, this.#sentAtMs) + intervalMs
  }

  /** Records that a ping is sent now, and returns its token. */
  start(nowMs: number): number {
    this.#sentAtMs = nowMs
    this.#isRequested = false
    this.#isUnanswered = true
    this.#isPongDelayed = false
    this.#token = (this.#token + 1) >>> 0

    return this.#token
  }

  /**
   * Returns the round-trip time if the pong answers our last ping. Earlier pings are not measured,
   * because they may have waited for a frozen page.
   */
  matchPong(token: number, nowMs: number): number | undefined {
    this.#isPongDelayed = token < this.#token
    if (token !== this.#token) {
      return undefined
    }

    this.#isUnanswered = false
    return nowMs - this.#sentAtMs
  }
}
