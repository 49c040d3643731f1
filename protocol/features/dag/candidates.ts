// Computes and keeps the batches that a DAG's members may decide next, for its state machine
// (machine.ts). A *batch* is the set of signed changes that one decision makes final, and its
// *outcome* adds the resulting state. We keep all candidates until the decision, because the voters
// may have locked on to any one of them, and could then decide no other.

import { type BatchOutcome, computeOutcome, type Rules } from './batch.ts'
import type { Checkpoint, Vertex } from './crypto/wire.ts'
import type { FindVertex, Pool } from './pool.ts'
import type { BatchSummary } from './types.ts'

export class Candidates {
  /** The state from which all these batches start. */
  readonly checkpoint: Checkpoint
  readonly #pool: Pool
  readonly #rules: Rules
  readonly #byDigest = new Map<string, BatchOutcome>()

  constructor(checkpoint: Checkpoint, pool: Pool, rules: Rules) {
    this.checkpoint = checkpoint
    this.#pool = pool
    this.#rules = rules
  }

  find(digest: string): BatchOutcome | undefined {
    return this.#byDigest.get(digest)
  }

  /** Computes and keeps the outcome of vertices that are in their final order. */
  add(vertices: readonly Vertex[]): BatchOutcome {
    const outcome = computeOutcome(this.checkpoint, vertices, this.#rules)
    this.#byDigest.set(outcome.batch.digest, outcome)
    return outcome
  }

  /**
   * Returns the outcome that follows from a summary's newest vertices, which the caller compares
   * with what the summary claims. Returns undefined if some of their ancestors are missing.
   */
  reproduce({ digest, tips }: BatchSummary, findVertex: FindVertex): BatchOutcome | undefined {
    const known = this.find(digest)
    if (known !== undefined) {
      return known
    }

    const vertices = this.#pool.ancestry(tips, findVertex)
    return vertices && this.add(vertices)
  }
}
