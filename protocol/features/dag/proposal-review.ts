// Decides which proposals a member of a DAG approves, for its state machine (machine.ts). Each
// proposal is the summary of a *batch*, a set of signed changes to make final. We approve it once
// we have computed the same batch ourselves, and its proposer's turn has come.

import type { Batch } from './batch.ts'
import type { Candidates } from './candidates.ts'
import type { FindVertex } from './pool.ts'
import type { BatchSummary } from './types.ts'

/** What a review needs from the machine. */
export interface ReviewInputs {
  /** The batches that we have computed for the next decision. */
  readonly candidates: Candidates
  readonly findVertex: FindVertex
  isTurnOf(proposer: string): boolean
}

export interface Approval {
  readonly proposalId: string
  readonly batch: Batch
}

type Verdict =
  | { readonly kind: 'approve'; readonly batch: Batch }
  /** We cannot approve the proposal now, but look at it again in the next review. */
  | { readonly kind: 'wait' }
  | { readonly kind: 'discard' }

export class ProposalReview {
  /** By proposal id. */
  readonly #waiting = new Map<string, BatchSummary>()
  /**
   * The members whose proposed batch we have computed for the next decision. We compute only one
   * for each, which bounds the work and memory that a hostile proposer can cost us.
   */
  readonly #computedProposers = new Set<string>()

  /** The proposals that we have neither approved nor discarded yet. */
  get waiting(): BatchSummary[] {
    return [...this.#waiting.values()]
  }

  add(proposalId: string, summary: BatchSummary): void {
    this.#waiting.set(proposalId, summary)
  }

  /** Forgets the proposals that can no longer be decided. */
  forgetClosed(isOpen: (proposalId: string) => boolean): void {
    for (const proposalId of this.#waiting.keys()) {
      if (!isOpen(proposalId)) {
        this.#waiting.delete(proposalId)
      }
    }
  }

  /** Lets each member have another batch computed. */
  resetLimits(): void {
    this.#computedProposers.clear()
  }

  /** Reviews the waiting proposals, and returns those that we now approve. */
  takeApproved(inputs: ReviewInputs): Approval[] {
    const approvals: Approval[] = []

    for (const [proposalId, summary] of this.#waiting) {
      const verdict = this.#judge(summary, inputs)
      if (verdict.kind !== 'wait') {
        this.#waiting.delete(proposalId)
      }

      if (verdict.kind === 'approve') {
        approvals.push({ proposalId, batch: verdict.batch })
      }
    }

    return approvals
  }

  #judge(summary: BatchSummary, { candidates, findVertex, isTurnOf }: ReviewInputs): Verdict {
    const isForNextDecision = summary.checkpointNumber === candidates.checkpoint.number + 1
    const needsComputing = candidates.find(summary.digest) === undefined
    const isOverLimit = needsComputing && this.#computedProposers.has(summary.proposer)
    if (!isForNextDecision || isOverLimit) {
      return { kind: 'discard' }
    }

    // Some of the batch's vertices may still be on their way.
    const batch = candidates.reproduce(summary, findVertex)?.batch
    if (batch === undefined) {
      return { kind: 'wait' }
    }

    this.#computedProposers.add(summary.proposer)

    if (batch.digest !== summary.digest) {
      return { kind: 'discard' }
    }

    return isTurnOf(summary.proposer) ? { kind: 'approve', batch } : { kind: 'wait' }
  }
}
