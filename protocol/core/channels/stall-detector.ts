// Decides when a file transfer that makes no progress has failed. There are two modes.
//
// If the application has set a timeout, it is strict: the transfer fails after that much time
// without progress, whatever the cause.
//
// By default, a transfer must outlast a network outage of any length, so we count only *idle* time,
// in which the peer was reachable and still made no progress. A dead connection looks alive for a
// while, so we probe the peer to find out. The count pauses during a probe, and restarts from zero
// if the probe fails.

import type { Machine } from '../base/machine-interface.ts'
import { DEFAULT_TIMEOUT_MS } from '../base/timeouts.ts'

/**
 * How often a stalled transfer is inspected. We count ticks instead of reading the clock, so
 * that sleep counts as an outage.
 */
export const TICK_MS = 1_000
const PROBE_EVERY_MS = 5_000

export type StallInput =
  | { readonly kind: 'start' }
  /** The answer to `inspect`. */
  | { readonly kind: 'inspected'; readonly progressAtMs: number; readonly hasPeerLeft: boolean }
  /** The answer to `probe`. */
  | { readonly kind: 'probed'; readonly isAnswered: boolean }
  | { readonly kind: 'wake' }

export type StallEffect =
  /** Asks for the state of the transfer's stream. The host answers at once. */
  | { readonly kind: 'inspect' }
  /** Asks the host to find out whether the peer still responds. */
  | { readonly kind: 'probe' }
  | { readonly kind: 'peerLeft' }
  /** The transfer has failed. */
  | { readonly kind: 'stalled'; readonly forMs: number }

/** Watches one step of a transfer. */
export class StallDetector implements Machine<StallInput, StallEffect> {
  readonly #strictTimeoutMs: number | undefined
  #progressAtMs = 0
  /** How long the peer could have made progress, and did not. */
  #idleMs = 0
  /** The value of `#idleMs` at which we send the next probe. */
  #probeAtIdleMs = PROBE_EVERY_MS
  #isProbing = false
  #wakeAtMs: number | undefined

  /** An explicit `timeoutMs` is strict: it also counts outages. */
  constructor(timeoutMs: number | undefined) {
    this.#strictTimeoutMs = timeoutMs
  }

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs
  }

  receive(input: StallInput, nowMs: number): readonly StallEffect[] {
    switch (input.kind) {
      case 'start':
        this.#progressAtMs = nowMs
        this.#scheduleTick(nowMs)
        return []

      case 'wake':
        this.#wakeAtMs = undefined
        return [{ kind: 'inspect' }]

      case 'inspected':
        return input.hasPeerLeft
          ? [{ kind: 'peerLeft' }]
          : this.#checkProgress(input.progressAtMs, nowMs)

      case 'probed':
        return this.#handleProbeResult(input.isAnswered)
    }
  }

  #scheduleTick(nowMs: number): void {
    const deadlineMs = this.#progressAtMs + (this.#strictTimeoutMs ?? Number.POSITIVE_INFINITY)
    this.#wakeAtMs = Math.min(nowMs + TICK_MS, deadlineMs)
  }

  #checkProgress(progressAtMs: number, nowMs: number): StallEffect[] {
    if (progressAtMs > this.#progressAtMs) {
      this.#progressAtMs = progressAtMs
      this.#resetIdleTime()
    }

    const timeoutMs = this.#strictTimeoutMs
    if (timeoutMs !== undefined && nowMs >= this.#progressAtMs + timeoutMs) {
      return [{ kind: 'stalled', forMs: timeoutMs }]
    }

    this.#scheduleTick(nowMs)
    return timeoutMs === undefined ? this.#countIdleTick() : []
  }

  /** Only the default timeout counts idle time, and sends probes. */
  #countIdleTick(): StallEffect[] {
    if (this.#isProbing) {
      return []
    }

    this.#idleMs += TICK_MS
    if (this.#idleMs < this.#probeAtIdleMs) {
      return []
    }

    this.#isProbing = true
    this.#probeAtIdleMs += PROBE_EVERY_MS
    return [{ kind: 'probe' }]
  }

  #handleProbeResult(isAnswered: boolean): StallEffect[] {
    this.#isProbing = false

    // The peer is unreachable, so this is an outage, and the count begins again.
    if (!isAnswered) {
      this.#resetIdleTime()
      return []
    }

    // Only an answered probe shows that the idle time was no outage, so we check the timeout here.
    return this.#idleMs >= DEFAULT_TIMEOUT_MS ? [{ kind: 'stalled', forMs: this.#idleMs }] : []
  }

  #resetIdleTime(): void {
    this.#idleMs = 0
    this.#probeAtIdleMs = PROBE_EVERY_MS
  }
}
