// Decides when a socket to the edge must be pinged, and when a missing pong means that the socket
// is dead. Any message from the edge counts as a pong. reconnecting-socket.ts does the sending.

import type { Random } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import { PONG_TIMEOUT_MS } from './limits.ts'

/**
 * If the edge has been silent for this long after we sent a message, we ping early, so that a
 * sender soon notices a dead edge.
 */
const EARLY_PING_AFTER_MS = 1_000
/**
 * The shorter pong timeout that applies after a network change, or after a direct path has gone
 * silent. It allows for one round trip on a slow mobile network.
 */
export const PONG_SHORT_TIMEOUT_MS = 1_200
/** A timer that fires more than this late shows that the event loop was blocked. */
const LATE_TIMER_MS = 50
/** The bounds of the ping interval that the edge may choose. */
const PING_INTERVAL_MIN_MS = 100
const PING_INTERVAL_MAX_MS = 60_000

export class PingSchedule {
  #intervalMs = 0
  #pingAtMs = 0
  /** When we ping ahead of schedule, because a message of ours has had no response. */
  #earlyPingAtMs = NEVER
  /** Until this time, a large message occupies the connection. */
  #busyUntilMs = 0
  #pongDeadlineMs = NEVER
  /**
   * The latest pong deadline that resulted from an extension. Such a deadline is not extended
   * again.
   */
  #extendedToMs = 0

  get wakeAtMs(): number {
    return Math.min(this.#pingAtMs, this.#earlyPingAtMs, this.#pongDeadlineMs)
  }

  get isAwaitingPong(): boolean {
    return this.#pongDeadlineMs !== NEVER
  }

  isPingDue(nowMs: number): boolean {
    return nowMs >= Math.min(this.#pingAtMs, this.#earlyPingAtMs)
  }

  /** Returns true in the second half of the ping interval. */
  isPingNear(nowMs: number): boolean {
    return this.#pingAtMs - nowMs <= this.#intervalMs / 2
  }

  isPongOverdue(nowMs: number): boolean {
    return nowMs >= this.#pongDeadlineMs
  }

  /** Begins the schedule for a new socket, with the ping interval that the edge has asked for. */
  start(intervalMs: number, random: Random, nowMs: number): void {
    this.#intervalMs = Math.min(PING_INTERVAL_MAX_MS, Math.max(PING_INTERVAL_MIN_MS, intervalMs))

    // Jitter the first ping, so that an edge that has restarted is not pinged by all clients at
    // once.
    this.#pingAtMs = nowMs + this.#intervalMs * random()

    // Whatever the previous socket was waiting for, or busy with, no longer matters.
    this.onReceived()
    this.#busyUntilMs = 0
  }

  onReceived(): void {
    this.#pongDeadlineMs = NEVER
    this.#earlyPingAtMs = NEVER
  }

  /** Records a message of ours that occupies the connection until `doneAtMs`. */
  onSent(doneAtMs: number): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, doneAtMs)
    this.#earlyPingAtMs = Math.min(this.#earlyPingAtMs, doneAtMs + EARLY_PING_AFTER_MS)
  }

  onPinged(nowMs: number): void {
    this.#pingAtMs = nowMs + this.#intervalMs
    this.#earlyPingAtMs = NEVER

    const pingLeavesAtMs = Math.max(nowMs, this.#busyUntilMs)
    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, pingLeavesAtMs + PONG_TIMEOUT_MS)
  }

  /** Brings the next ping forward, unless it is due by then anyway. */
  pingBy(atMs: number): void {
    this.#pingAtMs = Math.min(this.#pingAtMs, atMs)
  }

  /** Allows less time for the pong, because we have reason to doubt the socket. */
  shortenDeadline(nowMs: number): void {
    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, nowMs + PONG_SHORT_TIMEOUT_MS)
  }

  /**
   * After a long task or an `alert()`, the pong may be waiting in the event queue behind our timer,
   * so we extend the deadline once.
   */
  extendIfTimerIsLate(nowMs: number): void {
    const isTimerLate = nowMs - this.#pongDeadlineMs > LATE_TIMER_MS
    const isAlreadyExtended = this.#pongDeadlineMs === this.#extendedToMs

    if (isTimerLate && !isAlreadyExtended) {
      this.#pongDeadlineMs = nowMs + PONG_SHORT_TIMEOUT_MS
      this.#extendedToMs = this.#pongDeadlineMs
    }
  }
}
