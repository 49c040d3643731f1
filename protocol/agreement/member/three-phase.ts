// The voting protocol for more than 64 members. The certificates of such a group are too large for
// a member to send to everyone, so the edge leads every round.
//
// 1. A member prepares each offered vertex that it approves. A quorum of prepares is a lock, and
//    the edge then makes its final offer.
// 2. A member precommits the vertex in the final offer if it approves that vertex or has seen a
//    lock for it. The member precommits only once per decision, and persists the vote first.
// 3. Randomly selected signers verify the quorum of precommits and commit. The certificate of their
//    commits is small enough to send to everyone.
//
// Any two quorums share an honest member, so only one vertex can get a quorum of precommits, and
// honest signers commit only that vertex.

import { NEVER } from '../../core/base/units.ts'
import { type Certificate, EDGE, FINAL_ROUND, type Message, type Phase } from '../types.ts'
import type { Voter, Voting, VotingRecord } from './types.ts'

export class ThreePhase implements Voting {
  readonly wakeAtMs = NEVER
  round = -1
  wantedRound = 0
  readonly #voter: Voter
  readonly #number: number
  /** Each of the following fields holds a vertex id. */
  #offered: string | undefined
  #prepared: string | undefined
  #locked: string | undefined
  #precommitted: string | undefined
  #committed: string | undefined

  constructor(voter: Voter, { number, voted }: VotingRecord) {
    this.#voter = voter
    this.#number = number
    this.#precommitted = voted
  }

  get isBusy(): boolean {
    return this.#offered !== undefined
  }

  receive(_from: string, message: Message): void {
    if (message.kind !== 'certificate') return
    if (message.phase === 'offer') this.#receiveOffer(message)
    else if (message.phase === 'prepare') this.#locked = message.vertex.id
    else if (message.phase === 'precommit' && this.#committed === undefined) {
      this.#committed = message.vertex.id
      this.#vote('commit', this.#committed)
    }
  }

  advance(): void {
    const vertex = this.#offered
    if (vertex === undefined || this.#precommitted !== undefined) return
    const isApproved = this.#voter.approved.has(vertex)
    if (this.round !== FINAL_ROUND) {
      if (!isApproved || this.#prepared === vertex) return
      this.#prepared = vertex
      this.#vote('prepare', vertex)
    } else if (isApproved || this.#locked === vertex) {
      this.#precommitted = vertex
      this.wantedRound = 0
      this.#voter.emit({ kind: 'save', record: { number: this.#number, round: 0, voted: vertex } })
      this.#vote('precommit', vertex)
    }
  }

  /**
   * Requests a later round. The edge responds with another offer, or with the lock if it has
   * already made its final offer.
   */
  timeOut(): void {
    if (this.#precommitted === undefined) this.wantedRound = this.round + 1
  }

  repeat(): void {
    if (this.#precommitted === undefined) this.#vote('prepare', this.#prepared)
    this.#vote('precommit', this.#precommitted)
    this.#vote('commit', this.#committed)
  }

  #receiveOffer({ round, vertex, votes }: Certificate): void {
    if (votes[0]?.signer !== this.#voter.ledger.edge || round <= this.round || round > FINAL_ROUND)
      return
    this.round = round
    this.#offered = vertex.id
    this.#prepared = undefined
  }

  #vote(phase: Phase, vertex: string | undefined): void {
    if (vertex !== undefined)
      this.#voter.emit({
        kind: 'vote',
        to: EDGE,
        ballot: { phase, number: this.#number, round: 0, vertex },
      })
  }
}
