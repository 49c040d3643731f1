// Remembers who has approved or refused an agreement's proposals, for the member machine
// (machine.ts). These answers are not votes. They tell a proposer whether its proposal can win.

import type { Ledger } from '../ledger.ts'
import type { SignedProposal } from '../types.ts'

/**
 * The voting members who have approved a proposal, who have refused it, and who have done neither.
 */
export type AnswerCounts = { yes: string[]; no: string[]; missing: string[] }

export class Answers {
  readonly #ledger: Ledger
  /** Whether our own application approves each proposal. */
  readonly #own = new WeakMap<SignedProposal, boolean>()
  /** For each of our proposals, whether each member approves it. */
  readonly #received = new WeakMap<SignedProposal, Map<string, boolean>>()

  constructor(ledger: Ledger) {
    this.#ledger = ledger
  }

  recordOwn(proposal: SignedProposal, isApproved: boolean): void {
    this.#own.set(proposal, isApproved)
  }

  /** Returns whether we approve the proposal, or undefined if we have not answered. */
  findOwn(proposal: SignedProposal): boolean | undefined {
    return this.#own.get(proposal)
  }

  hasAnsweredOpenProposal(): boolean {
    return [...this.#ledger.open.values()].some((proposal) => this.#own.has(proposal))
  }

  recordReceived(proposal: SignedProposal, from: string, isApproved: boolean): void {
    const answers = this.#received.get(proposal) ?? new Map<string, boolean>()
    answers.set(from, isApproved)
    this.#received.set(proposal, answers)
  }

  count(proposal: SignedProposal): AnswerCounts {
    const answers = this.#received.get(proposal)
    const validatorsWith = (answer: boolean | undefined) =>
      this.#ledger.epoch.validators.filter((peer) => answers?.get(peer) === answer)

    return {
      yes: validatorsWith(true),
      no: validatorsWith(false),
      missing: validatorsWith(undefined),
    }
  }

  /** Returns true if the members who have not refused our proposal are still a quorum. */
  canWin(proposal: SignedProposal): boolean {
    const { validators, quorum } = this.#ledger.epoch
    return validators.length - this.count(proposal).no.length >= quorum
  }
}
