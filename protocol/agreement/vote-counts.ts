// Counts the approvals and the votes of validators on behalf of whoever leads a round, which is
// either the edge or a validator.

import type { Epoch, Ledger } from './ledger.ts'
import type { Certificate, Phase, Vertex, Vote } from './types.ts'

/**
 * Counts which open proposals each member approves. The leader of a round uses the counts to choose
 * a proposal.
 */
export class Approvals {
  readonly #byMember = new Map<string, ReadonlySet<string>>()
  readonly #counts = new Map<string, number>()

  /** Replaces all approvals of the member. */
  set(member: string, vertices: readonly string[]): void {
    for (const id of this.#byMember.get(member) ?? []) {
      this.#count(id, -1)
    }

    const approved = new Set(vertices)
    for (const id of approved) {
      this.#count(id, 1)
    }

    this.#byMember.set(member, approved)
  }

  /** Returns the open vertices that over two thirds of the validators approve. */
  candidates({ open, epoch }: Ledger): readonly Vertex[] {
    const needed = epoch.quorum
    if (this.#byMember.size < needed) {
      return []
    }

    return [...open.values()].filter(({ id }) => (this.#counts.get(id) ?? 0) >= needed)
  }

  #count(id: string, change: number): void {
    const count = (this.#counts.get(id) ?? 0) + change
    if (count === 0) {
      this.#counts.delete(id)
    } else {
      this.#counts.set(id, count)
    }
  }
}

/** The votes of one round. Only the first vote of a signer in each phase counts. */
export class Tally {
  readonly #votes = new Map<Phase, Map<string, Vote>>()

  /** Adds a vote. Returns a certificate if this vote completes a quorum. */
  add(vote: Vote, vertex: Vertex, epoch: Epoch): Certificate | undefined {
    const { phase, number, round } = vote
    const bySigner = this.#votes.get(phase) ?? new Map<string, Vote>()
    if (bySigner.has(vote.signer)) {
      return undefined
    }

    bySigner.set(vote.signer, vote)
    this.#votes.set(phase, bySigner)

    const needed = phase === 'offer' ? 1 : epoch.quorum
    if (bySigner.size < needed) {
      return undefined
    }

    const votes = [...bySigner.values()].filter((counted) => counted.vertex === vertex.id)
    if (votes.length !== needed) {
      return undefined
    }

    return { kind: 'certificate', phase, number, round, vertex, votes }
  }
}
