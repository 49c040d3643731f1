// Runs the vote on a document's next checkpoint.
//
// The edge cannot decrypt the log, so members must compact it. To keep one member from replacing
// the content, the edge asks connected members one at a time to compute the checkpoint and sign its
// hash. Two matching votes confirm the checkpoint.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import { VOTE_TIMEOUT_MS } from '../../protocol/documents/limits.ts'
import type { RosterSlot } from '../../protocol/documents/roster.ts'
import { entryFrom, type LogStore, type Rows, type StoredEntry, storedForm } from './log-store.ts'

/**
 * A round of voting that gets no votes is restarted after this time. The round's checkpoint may
 * have been too large to accept, and a later checkpoint may be smaller.
 */
const EMPTY_ROUND_MS = 10 * 60_000
/** An admin may confirm its own checkpoint if no other member has done so within this time. */
const SELF_CONFIRM_MS = 30 * DAY_MS
/** Maximum number of unconfirmed votes that the edge stores. The oldest is dropped first. */
const VOTES_MAX = 8

interface Round {
  /** The last entry that the checkpoint covers. */
  readonly seq: number
  /** The roster version. A roster change invalidates the round. */
  readonly version: number
  readonly openedAtMs: number
  readonly votes: readonly StoredEntry[]
}

export interface Voter {
  readonly address: number
  /**
   * The last round in which this socket was asked to vote. A socket votes at most once per round.
   */
  requestedRound?: string
  hasVoted?: boolean
}

const KEY = 'round'

export class Ballot {
  readonly #rows: Rows
  readonly #log: LogStore
  #stored: Round | undefined
  /**
   * The voter we are waiting for. This is not persisted, so after hibernation the next member is
   * asked immediately.
   */
  #awaited: { readonly address: number; readonly untilMs: number } | undefined

  constructor(rows: Rows, log: LogStore) {
    this.#rows = rows
    this.#log = log
    this.#stored = rows.get(KEY)
  }

  get seq(): number | undefined {
    return this.#round?.seq
  }

  /**
   * Starts a round of voting on a checkpoint that covers the whole log so far, unless a round is
   * already open.
   */
  open(nowMs: number): void {
    const round = this.#round
    if (round && (round.votes.length > 0 || nowMs < round.openedAtMs + EMPTY_ROUND_MS)) return
    this.#awaited = undefined
    this.#save({
      seq: this.#log.head.seq,
      version: this.#log.roster.version,
      openedAtMs: nowMs,
      votes: [],
    })
  }

  close(): void {
    this.#stored = undefined
    this.#rows.delete(KEY)
  }

  isWaiting(nowMs: number): boolean {
    return nowMs < (this.#awaited?.untilMs ?? 0)
  }

  mayRequestVote(voter: Voter, slot: RosterSlot, nowMs: number): boolean {
    if (this.#wasRequested(voter)) return false
    return (
      this.#maySelfConfirm(slot, nowMs) || !this.#votes.some(({ signer }) => signer === slot.number)
    )
  }

  noteRequested(voter: Voter, nowMs: number): void {
    voter.requestedRound = this.#name
    voter.hasVoted = false
    this.#awaited = { address: voter.address, untilMs: nowMs + VOTE_TIMEOUT_MS }
  }

  #wasRequested({ requestedRound }: Voter): boolean {
    return this.#round !== undefined && requestedRound === this.#name
  }

  mayVote(voter: Voter): boolean {
    return this.#wasRequested(voter) && !voter.hasVoted
  }

  left({ address }: Voter): void {
    if (this.#awaited?.address === address) this.#awaited = undefined
  }

  /** Returns the stored vote that `vote` confirms, if there is one. */
  confirmedBy(vote: LogEntry, slot: RosterSlot, nowMs: number): LogEntry | undefined {
    const maySelfConfirm = this.#maySelfConfirm(slot, nowMs)
    return this.#votes.find(
      (other) =>
        this.#log.roster.confirms(other, vote) && (maySelfConfirm || other.signer !== vote.signer),
    )
  }

  /** Stores a vote, and returns false if that vote disagrees with an earlier one. */
  add(voter: Voter, vote: LogEntry): boolean {
    const votes = this.#votes
    voter.hasVoted = true
    this.left(voter)
    this.#save({
      ...(this.#round as Round),
      votes: [...votes, vote].slice(-VOTES_MAX).map(storedForm),
    })
    return votes.every(({ body }) => equalBytes(body, vote.body))
  }

  get #round(): Round | undefined {
    return this.#stored?.version === this.#log.roster.version ? this.#stored : undefined
  }

  get #name(): string {
    return `${this.#round?.seq}/${this.#round?.version}`
  }

  get #votes(): LogEntry[] {
    return this.#round?.votes.map(entryFrom) ?? []
  }

  #maySelfConfirm({ role }: RosterSlot, nowMs: number): boolean {
    const isOverdue = nowMs - (this.#round?.openedAtMs ?? nowMs) >= SELF_CONFIRM_MS
    return this.#log.roster.members.length === 1 || (role === 'admin' && isOverdue)
  }

  #save(round: Round): void {
    this.#stored = round
    this.#rows.put(KEY, round)
  }
}
