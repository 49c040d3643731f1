// Counts this client's part in agreements, for its reports to the edge.

import { extendCore, type FeatureHost, oncePer } from '../../host/index.ts'

type Counts = {
  /** How many decisions this client was entitled to vote on. */
  ballots: number
  /** How many of those it did vote on. */
  votes: number
  /** How many of its own proposals became final. */
  decisions: number
  /** The total time that those proposals took. */
  decisionMs: number
}

const zeroCounts = (): Counts => ({ ballots: 0, votes: 0, decisions: 0, decisionMs: 0 })

class ConsensusCounts {
  #counts = zeroCounts()

  /** Counts a chance to vote, and whether this client took it. */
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

  /** Returns the counts, and starts again from zero. */
  take(): Counts {
    const counts = this.#counts
    this.#counts = zeroCounts()
    return counts
  }
}

/** Returns the client's counts. The core takes them each time it builds a report. */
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
      const hasVoted = this.#lastVotedNumber === decisionNumber
      getConsensusCounts(this.#host).countBallot(hasVoted)
    }
  }
}
