// The public types of `waypost/agreement`.
//
// An agreement decides values for keys. The edge puts each proposal to the vote, and it becomes
// final if more than two thirds of the voting members, the *validators*, support it.
//
// A few keys have built-in meanings. `members`, `owner`, `role/<peer id>` and
// `ban/<peer or user id>` say who takes part and who moderates, and a network's `supernodes` lists
// the peers that are preferred as hubs.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type {
  CallOptions,
  Handle,
  HandleEvents,
  HandleOptions,
  On,
  PeerId,
} from '../../host/index.ts'

/**
 * A list of members. Each is given by its peer id or, on a closed edge, by the id of a user who has
 * connected before.
 */
export type MemberList = readonly (PeerId | { readonly userId: string })[]

/** The options of `openAgreement()`. */
export interface AgreementOptions<Value = unknown> extends HandleOptions {
  /**
   * The id of the agreement to expect, which usually comes from an invitation. If it is set, any
   * other agreement is refused and no new one is founded.
   */
  readonly id?: string
  /**
   * The initial members. An agreement that was founded with different members is refused. By
   * default, the founder is the only initial member.
   */
  readonly members?: MemberList
  /**
   * The initial members who propose and vote, up to 64. The other members still verify every
   * decision. An agreement that was founded with different validators is refused. By default, all
   * members vote.
   */
  readonly validators?: MemberList
  /**
   * Decides whether this client votes for another member's proposal, for example by asking the
   * user. Any answer other than `true` is a final no. By default, the client approves ordinary
   * values, and refuses the keys that give a peer power or take it away: `members`, `owner`,
   * `role/…`, `ban/…` and a network's `supernodes`.
   *
   * If several open handles have this option, all must approve. Once the last of them has closed,
   * the client abstains until another one opens.
   *
   * @example
   * const agreement = openAgreement(room, {
   *   approve: ({ key, value }) => confirm(`Set ${key} to ${value}?`),
   * })
   */
  approve?(proposal: OpenProposal<Value | readonly PeerId[]>): boolean | Promise<boolean>
}

/** The options of `agreement.updateMembers()`. */
export interface UpdateMembersOptions extends CallOptions {
  /**
   * The members who propose and vote, up to 64. By default, the current validators who stay members
   * keep that role. If validators have never been named, all members vote.
   */
  readonly validators?: MemberList
}

/**
 * A group that makes final decisions by voting, as returned by `openAgreement()`. While too few
 * members are reachable for a quorum, the agreement is halted, and `error` has the code
 * `too-few-peers`. Existing decisions stay readable.
 */
export interface Agreement<Value = unknown> extends Handle {
  /** Resolves to this handle once it has verified all decisions that the edge holds. */
  readonly ready: Promise<ReadyAgreement<Value>>
  /**
   * The hash of the founding record. Pass it to `verifyDecision` to check a proof. Until the
   * agreement is ready, this is undefined, and there are no members or decisions.
   */
  readonly id: string | undefined
  /** All members, whether or not they vote. */
  readonly members: readonly PeerId[]
  /** The members who propose and vote. These are all members, unless you have named some. */
  readonly validators: readonly PeerId[]
  /**
   * True if the loss of one validator would halt the agreement for good. That is so with up to three
   * validators, or if bans leave no more than a quorum. It can change with a `decision`.
   */
  readonly isFragile: boolean
  /** The validators who cannot be reached at the moment. */
  readonly missing: readonly PeerId[]
  /**
   * A validator may have several devices, but only one of them holds its vote. This is true if you
   * are a validator and this is that device. Your other devices can read and propose, but get no
   * calls of `approve`.
   */
  readonly canVote: boolean
  /**
   * Moves your vote from another device to this one. The move is a decision that all members
   * approve automatically, so it needs a quorum, in which the other device counts if it is online.
   *
   * @example
   * if (!agreement.canVote) await agreement.moveVoteHere()
   */
  moveVoteHere(options?: CallOptions): Promise<void>
  /**
   * Proposes a value for a key, and resolves once the members have made it final.
   *
   * @throws {WaypostError} `rejected` if too many members said no, and `declined` if another
   * proposal for the same key was decided first. Both are final, whereas after a `timeout` or
   * `quota` the proposal may still be decided. `error.tally` shows how the members answered.
   * @example
   * const decision = await agreement.propose('winner', 'ada')
   */
  propose(key: string, value: Value, options?: CallOptions): Promise<Decision<Value>>
  /**
   * Proposes a complete new list of up to 500 members. The current validators vote on it, and
   * those without an `approve` function refuse it.
   *
   * @throws {WaypostError} `too-large` if more than 64 members would vote.
   * @example
   * await agreement.updateMembers([...agreement.members, peer.id])
   */
  updateMembers(
    members: MemberList,
    options?: UpdateMembersOptions,
  ): Promise<Decision<readonly PeerId[]>>
  /**
   * Returns the newest decision for a key, or undefined if there is none yet.
   *
   * @example
   * const winner = agreement.get('winner')?.value
   */
  get(key: string): Decision<Value> | undefined
  readonly on: On<AgreementEvents<Value>>
}

/** An agreement after `await agreement.ready`, which always has an id. */
export interface ReadyAgreement<Value = unknown> extends Agreement<Value> {
  readonly id: string
}

/** The events of an agreement. */
export interface AgreementEvents<Value = unknown> extends HandleEvents {
  /**
   * Emitted for every decision, including changes to `members`, and the key `device/<member>` when
   * a vote has moved. A listener that you add before the agreement is ready first gets the newest
   * decision for each key.
   */
  decision(decision: Decision<Value | readonly PeerId[]>): void
  /**
   * The group has become fragile (`too-few-peers`), or the edge has misbehaved or run out of storage.
   * Without a listener, this is logged to the console.
   */
  problem(error: WaypostError): void
}

/** A value that a member has proposed for a key. */
export interface Proposal<Value = unknown> {
  readonly id: string
  readonly key: string
  readonly value: Value
  readonly proposer: PeerId
  /** The time on the proposer's clock, which may be wrong. */
  readonly time: Date
}

/** A proposal that is waiting for your vote, as passed to `approve`. */
export interface OpenProposal<Value = unknown> extends Proposal<Value> {
  /** Aborted when your vote on this proposal is no longer needed. */
  readonly signal: AbortSignal
}

/** A decision whose proof is valid, as returned by `verifyDecision()`. */
export interface VerifiedDecision<Value = unknown> extends Proposal<Value> {
  /** Decisions are numbered consecutively, starting at 1. Each rejection uses up a number too. */
  readonly number: number
}

/** A proposal that the members have made final. */
export interface Decision<Value = unknown> extends VerifiedDecision<Value> {
  /** A proof that anyone can check offline with `verifyDecision(proof, agreement.id)`. */
  readonly proof: Uint8Array<ArrayBuffer>
}
