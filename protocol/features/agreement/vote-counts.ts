// Counts the approvals and the votes of validators on behalf of whoever leads a round, which is
// either the edge or a validator.
//
// An *approval* is an unsigned statement that a validator would vote for a proposal. *Votes* are
// signed, and a quorum of them forms a certificate. A round has three *phases*: the leader offers a
// proposal, and the validators then vote on it twice.

import type { Epoch } from './epoch.ts'
import type { Ledger } from './ledger.ts'
import type { Certificate, Phase, SignedProposal, Vote } from './types.ts'

/**
 * Counts which open proposals each validator approves. The leader of a round uses the counts to
 * choose a proposal.
 */
export class Approvals {
  readonly #byValidator = new Map<string, ReadonlySet<string>>()
  /** How many validators approve each proposal, by its id. */
  readonly #counts = new Map<string, number>()

  /** Replaces all approvals of a validator. The caller has checked that the peer is one. */
  set(validator: string, proposals: readonly string[]): void {
    for (const id of this.#byValidator.get(validator) ?? []) {
      this.#adjustCount(id, -1)
    }

    const approved = new Set(proposals)
    for (const id of approved) {
      this.#adjustCount(id, 1)
    }

    this.#byValidator.set(validator, approved)
  }

  /** Returns the open proposals that over two thirds of the validators approve. */
  candidates({ open, epoch }: Ledger): readonly SignedProposal[] {
    // A shortcut that spares the leader a scan of all proposals for each early approval.
    if (this.#byValidator.size < epoch.quorum) {
      return []
    }

    return [...open.values()].filter(({ id }) => (this.#counts.get(id) ?? 0) >= epoch.quorum)
  }

  #adjustCount(id: string, change: number): void {
    const count = (this.#counts.get(id) ?? 0) + change
    if (count === 0) {
      this.#counts.delete(id)
    } else {
      this.#counts.set(id, count)
    }
  }
}

/** The votes on one round's proposal. Only the first vote of a signer in each phase counts. */
export class Tally {
  readonly #votes = new Map<Phase, Map<string, Vote>>()

  /** Counts a vote for `proposal`. Returns a certificate if this vote completes the phase. */
  add(vote: Vote, proposal: SignedProposal, epoch: Epoch): Certificate | undefined {
    const { phase, number, round, state } = vote
    const bySigner = this.#votes.get(phase) ?? new Map<string, Vote>()
    if (vote.proposal !== proposal.id || bySigner.has(vote.signer)) {
      return undefined
    }

    bySigner.set(vote.signer, vote)
    this.#votes.set(phase, bySigner)

    // An offer needs only the leader's own signature.
    const needed = phase === 'offer' ? 1 : epoch.quorum

    // The edge does not know the state's digest. Honest validators all sign the same one, so a
    // vote with another digest never becomes part of a quorum.
    const votes = [...bySigner.values()].filter((each) => each.state === state)

    // The count must match exactly, so that further votes do not produce the certificate again.
    if (votes.length !== needed) {
      return undefined
    }

    return { kind: 'certificate', phase, number, round, state, proposal, votes }
  }
}
