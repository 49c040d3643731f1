// Decides whether a client builds a *checkpoint*, the snapshot that replaces the beginning of a
// document's log, when the edge asks for one. The edge names the checkpoint to replace by its
// position in the log, called its *base*. client/documents/checkpoint-writer.ts does the work.

import type { RequestResult } from './frames.ts'

/**
 * How long a client waits after the edge has refused its checkpoint, because merging is expensive.
 * Edits are stored meanwhile, and report the problem themselves once they no longer fit.
 */
const CHECKPOINT_RETRY_MS = 300_000

export class CheckpointSchedule {
  #retryAtMs = 0
  #deferredBase: number | undefined

  mayBuild(nowMs: number): boolean {
    return nowMs >= this.#retryAtMs
  }

  /** The edge has answered our checkpoint. `stale` only means that the log has moved on. */
  recordResult(result: RequestResult | undefined, nowMs: number): void {
    if (result !== 'ok' && result !== 'stale') {
      this.#retryAtMs = nowMs + CHECKPOINT_RETRY_MS
    }
  }

  /** Keeps the edge's request, for a client that relies on its caller to build checkpoints. */
  defer(base: number): void {
    this.#deferredBase = base
  }

  /** Forgets the deferred request, and returns true if it should be carried out now. */
  takeDeferred(currentBase: number, nowMs: number): boolean {
    const isStillWanted = this.#deferredBase === currentBase
    this.#deferredBase = undefined

    return isStillWanted && this.mayBuild(nowMs)
  }
}
