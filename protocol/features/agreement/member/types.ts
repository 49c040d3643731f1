// The inputs and effects of the member machine (machine.ts), which runs one peer's side of an
// agreement. An agreement is a numbered log of decisions. All its members follow the log, and those
// who also vote are its *validators*.
//
// Each decision takes one or more rounds. The edge leads the first, and validators lead the others.
// The leader signs an *offer* of one proposal, and the validators vote on it twice: first to
// prepare it, and then to commit it. A *certificate* holds the signatures of one of these three
// steps.

import type { Random } from '../../../core/base/machine-interface.ts'
import type { History } from '../history.ts'
import type { Ledger, Objection } from '../ledger.ts'
import type { Ballot, Certificate, Message, SignedProposal } from '../types.ts'

/**
 * A member's voting state. It is persisted across reloads, so that the member never signs
 * conflicting votes.
 */
export interface VotingRecord {
  /** The number of the decision that this record is about. */
  readonly number: number
  readonly round: number
  /** The id of the proposal that the member has voted to prepare in this round. */
  readonly preparedId?: string | undefined
  /**
   * The newest certificate of `prepare` votes that the member has seen. While it holds one, the
   * member prepares no other proposal.
   */
  readonly lock?: Certificate | undefined
}

export type MemberInput =
  /** A verified message. `from` is a peer id or `EDGE`. */
  | { readonly kind: 'message'; readonly from: string; readonly message: Message }
  /** A page of a snapshot had an invalid signature. */
  | { readonly kind: 'forgedSnapshot'; readonly from: string }
  /** The later decisions that this device has stored, in order. Pruned ones are missing. */
  | { readonly kind: 'restore'; readonly decisions: readonly Certificate[] }
  | { readonly kind: 'propose'; readonly proposal: SignedProposal }
  /** The application's answer to `requestApproval`. */
  | { readonly kind: 'approved' | 'refused'; readonly proposalId: string }
  /**
   * A validator votes from one device at a time, which the agreement names. `device` is the name of
   * this one. From now on, this tab votes whenever that is the named device.
   */
  | { readonly kind: 'startVoting'; readonly record: VotingRecord; readonly device: string }
  /** The socket to the edge has opened or closed. */
  | { readonly kind: 'edgeChanged'; readonly isConnected: boolean }
  /** These validators cannot be reached. Until this input, we assume that all can. */
  | { readonly kind: 'presenceChanged'; readonly absent: readonly string[] }
  /** The time in the machine's `wakeAtMs` has come. */
  | { readonly kind: 'wake' }

export type MemberEffect =
  /** `to` is a peer id, `EDGE`, `VALIDATORS` or `EVERYONE`. */
  | { readonly kind: 'send'; readonly to: string; readonly message: Message }
  /** Sign the ballot, which says what we vote for, and send it as a `vote` message. */
  | { readonly kind: 'vote'; readonly to: string; readonly ballot: Ballot }
  /** Store the record, and wait for the write to finish before running the next effect. */
  | { readonly kind: 'saveRecord'; readonly record: VotingRecord }
  /** Request the application's approval, and dispatch `approved` or `refused`. */
  | { readonly kind: 'requestApproval'; readonly proposal: SignedProposal }
  /** Remember the refusal, so that the application is not asked again after a reload. */
  | { readonly kind: 'saveRefusal'; readonly proposal: SignedProposal }
  /**
   * So many members have refused our proposal that the rest are not a quorum. Propose its
   * withdrawal.
   */
  | { readonly kind: 'withdraw'; readonly proposal: SignedProposal }
  /**
   * Store and delete these decisions in one write, and wait for it to finish. A member that has
   * voted on the next decision can no longer vote on these.
   */
  | {
      readonly kind: 'saveDecisions'
      readonly added: readonly Certificate[]
      readonly pruned: readonly number[]
    }
  /** A decision is final. Of those that we have skipped, only the ones in force are reported. */
  | { readonly kind: 'decided'; readonly certificate: Certificate }
  /** The proposal can no longer be decided, because of the rule in `objection`. */
  | {
      readonly kind: 'proposalLost'
      readonly proposal: SignedProposal
      readonly objection: Objection
    }
  /** The proposal is closed, but may have won in one of the decisions that we have skipped. */
  | { readonly kind: 'outcomePruned'; readonly proposal: SignedProposal }
  /** The decisions from this sender do not lead to the state that a quorum has signed. */
  | { readonly kind: 'stateRefused'; readonly from: string }
  /** The edge signed two different offers for the same number and round. */
  | { readonly kind: 'conflictingOffers'; readonly offers: readonly [Certificate, Certificate] }

/** Sends a message. One for the edge is dropped while the edge is disconnected. */
export type Send = (to: string, message: Message) => void

/** What two-phase.ts and edge-watch.ts need from the member machine. */
export interface MemberContext {
  /** Our own peer id. */
  readonly self: string
  /** The agreement's current members, open proposals and rules. */
  readonly ledger: Ledger
  readonly history: History
  /** The open proposals that the application approved. */
  readonly approved: ReadonlySet<string>
  /** The validators that cannot be reached. */
  readonly absent: readonly string[]
  readonly random: Random
  emit(effect: MemberEffect): void
}
