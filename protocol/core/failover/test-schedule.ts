// Decides when one edge gets its next *test*, which is a health check. edge-health.ts says what
// state the edge is in, and the failover machine (machine.ts) starts the tests that are due.

import { backoffMs } from '../base/backoff.ts'
import type { Random } from '../base/machine-interface.ts'
import { NEVER } from '../base/units.ts'
import {
  EDGE_PAUSE_MAX_MS,
  EDGE_PAUSE_MIN_MS,
  RECOVERY_TEST_INTERVAL_MS,
  SUSPECT_TEST_INTERVAL_MS,
} from './timing.ts'

/** The bounds of a random factor for a delay, which keeps clients from testing in step. */
interface Jitter {
  readonly min: number
  readonly max: number
}

const SOONER: Jitter = { min: 0.5, max: 1 }
/** The tests of a recovering edge must span a minimum time, so they never come early. */
const LATER: Jitter = { min: 1, max: 1.25 }

export class TestSchedule {
  readonly #random: Random
  #dueAtMs = NEVER
  #isInProgress = false
  /** How often the pause between the tests of a failed edge has doubled. */
  #backoffStep = 0

  constructor(random: Random) {
    this.#random = random
  }

  get dueAtMs(): number {
    return this.#dueAtMs
  }

  scheduleNow(nowMs: number): void {
    this.#dueAtMs = nowMs
  }

  scheduleForSuspect(nowMs: number): void {
    this.#dueAtMs = nowMs + this.#withJitter(SUSPECT_TEST_INTERVAL_MS, SOONER)
  }

  scheduleForRecovering(nowMs: number): void {
    this.#dueAtMs = nowMs + this.#withJitter(RECOVERY_TEST_INTERVAL_MS, LATER)
  }

  scheduleWithBackoff(nowMs: number): void {
    const pauseMs = backoffMs(this.#backoffStep, EDGE_PAUSE_MIN_MS, EDGE_PAUSE_MAX_MS)
    this.#backoffStep++
    this.#dueAtMs = nowMs + this.#withJitter(pauseMs, SOONER)
  }

  resetBackoff(): void {
    this.#backoffStep = 0
  }

  cancel(): void {
    this.#dueAtMs = NEVER
  }

  /** Returns false if a test is in progress already, which then stands in for the due one. */
  start(): boolean {
    const wasIdle = !this.#isInProgress
    this.#isInProgress = true
    this.cancel()

    return wasIdle
  }

  finish(): void {
    this.#isInProgress = false
  }

  #withJitter(delayMs: number, { min, max }: Jitter): number {
    return delayMs * (min + this.#random() * (max - min))
  }
}
