// Counts this client's part in agreements, for its reports to the edge.

import { type FeatureHost, oncePer } from '../core/index.ts'
import { extendCore } from '../core/internals.ts'

class ConsensusCounts {
  #counts = { ballots: 0, votes: 0, decisions: 0, decisionMs: 0 }

  /** Counts a decision that was made while this client was one of its voters. */
  countBallot(hasVoted: boolean): void {
    this.#counts.ballots++
    if (hasVoted) {
      this.#counts.votes++
    }
  }

  /** Counts one of our own proposals that has become final. */
  countDecision(durationMs: number): void {
    this.#counts.decisions++
    this.#counts.decisionMs += durationMs
  }

  take() {
    const counts = this.#counts
    this.#counts = { ballots: 0, votes: 0, decisions: 0, decisionMs: 0 }
    return counts
  }
}

export const getConsensusCounts = oncePer((host: FeatureHost) => {
  const counts = new ConsensusCounts()
  extendCore(host, { takeConsensusCounts: () => counts.take() })
  return counts
})

/** Works out which of one agreement's decisions this client has voted on, and counts them. */
export class Participation {
  readonly #host: FeatureHost
  #isCaughtUp = false
  #lastVotedNumber = 0

  constructor(host: FeatureHost) {
    this.#host = host
  }

  /**
   * Decisions before this call are history. We could not have voted on them, so they do not count.
   */
  markCaughtUp(): void {
    this.#isCaughtUp = true
  }

  recordVote(decisionNumber: number): void {
    this.#lastVotedNumber = decisionNumber
  }

  /** Called for each decision that is made while this tab is entitled to vote. */
  recordDecision(decisionNumber: number): void {
    if (this.#isCaughtUp) {
      getConsensusCounts(this.#host).countBallot(this.#lastVotedNumber === decisionNumber)
    }
  }
}
