// Decides whether a client builds a *checkpoint*, the snapshot that replaces the beginning of a
// document's log, when the edge asks for one.
// client/documents/checkpoint-writer.ts does the work.

import type { RequestResult } from './frames.ts'

/**
 * Building a checkpoint is expensive, so a client waits this long after the edge has refused one.
 * Editing continues meanwhile, and the user sees an error only if the log becomes full.
 */
const CHECKPOINT_RETRY_MS = 300_000

export class CheckpointSchedule {
  #retryAtMs = 0

  mayBuild(nowMs: number): boolean {
    return nowMs >= this.#retryAtMs
  }

  /**
   * Starts the wait if our upload has failed. `stale` is no failure: it only means that the log
   * changed while we were building.
   */
  recordResult(result: RequestResult | undefined, nowMs: number): void {
    if (result !== 'ok' && result !== 'stale') {
      this.#retryAtMs = nowMs + CHECKPOINT_RETRY_MS
    }
  }
}
