// Routes the proposals and decisions of an agreement's reserved keys, which begin with `waypost/`,
// to the features that have *claimed* them. Features make their claims through access.ts.

import { isFeatureKey } from '../../../protocol/features/agreement/keys.ts'
import type { Decision, Proposal } from './api.ts'
import { toDecision, toPublicProposal } from './decisions.ts'
import type { RunningMember } from './member.ts'

/**
 * Another feature, such as the DAG, that makes its own decisions under a reserved key. It takes the
 * application's place for that key, and is asked to approve every proposal, including its own.
 */
export interface Claimant {
  /** To approve the proposal, the feature calls `approve`, now or later. */
  requestApproval(proposal: Proposal): void
  onDecision(decision: Decision): void
}

/** Records which feature has claimed each reserved key. */
export class Claims {
  readonly #member: RunningMember
  readonly #claimants = new Map<string, Claimant>()

  constructor(member: RunningMember) {
    this.#member = member
  }

  /** True if a feature uses this agreement here, or has ever made a decision in it. */
  get isUsedByFeature(): boolean {
    const { certificates } = this.#member
    return (
      this.#claimants.size > 0 || certificates.some(({ proposal }) => isFeatureKey(proposal.key))
    )
  }

  findClaimant(key: string): Claimant | undefined {
    return this.#claimants.get(key)
  }

  /**
   * Registers a claimant until the signal aborts, and tells it what has happened so far. The caller
   * must end any earlier claim on this key first.
   */
  add(key: string, signal: AbortSignal, claimant: Claimant): void {
    signal.throwIfAborted()
    this.#claimants.set(key, claimant)
    signal.addEventListener('abort', () => this.#claimants.delete(key))

    this.#reportPastDecisions(key, claimant)
    this.#requestApprovals(key, claimant)
  }

  #reportPastDecisions(key: string, claimant: Claimant): void {
    // Each decision is stored as a certificate, which holds the proposal and the votes for it.
    const { ledger, certificates, memberChanges } = this.#member
    for (const certificate of certificates) {
      if (certificate.proposal.key === key) {
        const decision = toDecision(ledger.founding, memberChanges, certificate)
        claimant.onDecision(decision)
      }
    }
  }

  /** Asks for approval of the key's open proposals. Only the voting tab can approve them. */
  #requestApprovals(key: string, claimant: Claimant): void {
    const { ledger } = this.#member
    for (const proposal of ledger.open.values()) {
      if (proposal.key === key && this.#member.isVotingTab) {
        claimant.requestApproval(toPublicProposal(proposal))
      }
    }
  }
}
