
import type { Epoch, Ledger } from './ledger.ts'
import type { Certificate, Phase, Vertex, Vote } from './types.ts'

/** Counts which open proposals each member approves. Used by whoever leads the round. */
export class Approvals {
  readonly #ofMember = new Map<string, ReadonlySet<string>>()
  readonly #counts = new Map<string, number>()

  /** Replaces all approvals of the member. */
  set(member: string, vertices: readonly string[]): void {
    for (const id of this.#ofMember.get(member) ?? []) this.#count(id, -1)
    const approved = new Set(vertices)
    for (const id of approved) this.#count(id, 1)
    this.#ofMember.set(member, approved)
  }

  /** Returns the open vertices that over two thirds of the members approve. */
  candidates({ open, epoch }: Ledger): readonly Vertex[] {
    const needed = epoch.quorum
    if (this.#ofMember.size < needed) return []
    return [...open.values()].filter(({ id }) => (this.#counts.get(id) ?? 0) >= needed)
  }

  #count(id: string, change: number): void {
    const count = (this.#counts.get(id) ?? 0) + change
    if (count === 0) this.#counts.delete(id)
    else this.#counts.set(id, count)
  }
}

/** The votes of one round. Only the first vote of a signer in each phase counts. */
export class Tally {
  readonly #votes = new Map<Phase, Map<string, Vote>>()

  /** Returns the certificate if this vote completes it. */
  add(vote: Vote, vertex: Vertex, epoch: Epoch): Certificate | undefined {
    const { phase, number, round } = vote
    const all = this.#votes.get(phase) ?? new Map<string, Vote>()
    if (all.has(vote.signer)) return undefined
    this.#votes.set(phase, all.set(vote.signer, vote))
    const needed = epoch.signaturesFor(phase)
    if (all.size < needed) return undefined
    const votes = [...all.values()].filter((each) => each.vertex === vertex.id)
    return votes.length === needed ? { kind: 'certificate', phase, number, round, vertex, votes } : undefined
  }
}
