// An edge that has failed must prove that it is stable before the client returns to it. This class
// decides when that *probation* is over. An edge that fails again soon after a return has had a
// *relapse*, and its next probation lasts longer.

import { EDGE_STEADY_MS } from './limits.ts'
import { EDGE_STEADY_MAX_MS, RECOVERY_TESTS_MIN, RELAPSE_WINDOW_MS } from './timing.ts'

/** Each relapse multiplies the length of the probation by this. */
const RELAPSE_FACTOR = 4

export class Probation {
  #lengthMs = EDGE_STEADY_MS
  #beganAtMs = 0
  #passedTests = 0
  /** When the client last returned to the edge, unless the edge has failed since. */
  #lastReturnAtMs: number | undefined

  begin(nowMs: number): void {
    this.#beganAtMs = nowMs
    this.#passedTests = 0
  }

  onTestPassed(): void {
    this.#passedTests++
  }

  isOver(nowMs: number): boolean {
    return this.#passedTests >= RECOVERY_TESTS_MIN && nowMs - this.#beganAtMs >= this.#lengthMs
  }

  onClientReturned(nowMs: number): void {
    this.#lastReturnAtMs = nowMs
  }

  onEdgeFailed(nowMs: number): void {
    if (this.#lastReturnAtMs === undefined) {
      return
    }

    const isRelapse = nowMs - this.#lastReturnAtMs < RELAPSE_WINDOW_MS
    const longerMs = Math.min(EDGE_STEADY_MAX_MS, this.#lengthMs * RELAPSE_FACTOR)
    this.#lengthMs = isRelapse ? longerMs : EDGE_STEADY_MS
    this.#lastReturnAtMs = undefined
  }
}
