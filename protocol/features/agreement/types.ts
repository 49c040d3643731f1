// The messages of an agreement, which is a numbered log of decisions, each of which sets a key to a
// value. The members who vote are its *validators*, and a *quorum* is over two thirds of them.
//
// The state machines in log/ and member/ do no cryptography. The code that runs them verifies all
// signatures before passing a message in, and signs ballots at their request.

/** A value that a member proposes for a key. */
export interface SignedProposal {
  /** The hash of `bytes`, as base64url. */
  readonly id: string
  /**
   * The id of the agreement, which is the id of the `founding` proposal that created it. A
   * `founding` proposal cannot contain its own id, so it has a hash of the room's name instead.
   */
  readonly agreement: string
  readonly proposer: string
  /** The time on the proposer's clock. No decision depends on it. */
  readonly timeMs: number
  /** The number of the newest decision that the proposer knew. */
  readonly seen: number
  /** The key to set. keys.ts describes the built-in ones. */
  readonly key: string
  /**
   * The type depends on the key:
   *
   * - `founding` and `members`: an array of peer ids (see epoch.ts)
   * - the other built-in keys: a string, a boolean or null
   * - the application's keys: bytes, which are still CBOR-encoded
   */
  readonly value: unknown
  /** Only for the keys `founding` and `members`: the members who vote. If empty, they all do. */
  readonly validators?: readonly string[]
  /** Only for `founding` and `members`: `devices[i]` is the device that validator `i` votes on. */
  readonly devices?: readonly string[]
  /** The whole encoded proposal, including the signature. */
  readonly bytes: Uint8Array
}

/**
 * The steps of a round. Its leader signs an `offer` of one proposal. A quorum of `prepare` votes
 * then locks the validators on to that proposal, so that they prepare no other, and a quorum of
 * `commit` votes makes it final.
 */
export type Phase = 'offer' | 'prepare' | 'commit'

/** The edge leads the first round of each decision, and validators lead any further ones. */
export const EDGE_ROUND = 0

/** The signed part of a vote. */
export interface Ballot {
  readonly phase: Phase
  /** The number of the decision that is being voted on. */
  readonly number: number
  /** The attempt at this decision. Each round has another leader. */
  readonly round: number
  /** The id of the proposal. */
  readonly proposal: string
  /** The digest of the state that this decision leads to (see history.ts), or `NO_STATE`. */
  readonly state: string
}

/** An offer certifies no state, and has these 32 zero bytes in place of a digest. */
export const NO_STATE = 'A'.repeat(43)

/** One member's signature of a ballot. */
export interface VoteSignature {
  /** The peer id that the public key in `keyAndSignature` hashes to. */
  readonly signer: string
  /** The signer's public key, followed by its signature. */
  readonly keyAndSignature: Uint8Array
}

export interface Vote extends Ballot, VoteSignature {
  readonly kind: 'vote'
}

/**
 * The signatures that complete a phase: the leader's for an offer, and otherwise those of a quorum.
 * Unlike a ballot, it carries the whole proposal, which its recipient may have missed.
 */
export interface Certificate extends Pick<Ballot, 'phase' | 'number' | 'round' | 'state'> {
  readonly kind: 'certificate'
  readonly proposal: SignedProposal
  /** All of them sign the same ballot, which the fields above describe. */
  readonly votes: readonly VoteSignature[]
}

/** A validator's report of where it stands, from which a leader chooses what to offer. */
export interface Status {
  readonly kind: 'status'
  /** The number of the decision that the sender is working on. */
  readonly number: number
  /** The round that the sender has requested to move to. */
  readonly round: number
  /** The ids of all open proposals that the sender approves. */
  readonly approved: readonly string[]
}

/** Makes a proposal known to its recipient. */
interface ProposalMessage {
  readonly kind: 'proposal'
  readonly proposal: SignedProposal
}

/** Requests the decisions that the sender lacks. */
export interface SyncRequest {
  readonly kind: 'sync'
  /** The number of the first decision to send. */
  readonly number: number
  /** True if the sender has the earlier pages of a snapshot, and wants the next one. */
  readonly continuesSnapshot: boolean
}

/** Answers `sync` if the requested decisions have been pruned. snapshots.ts collects the pages. */
export interface SnapshotPage {
  readonly kind: 'snapshot'
  /** The number that was requested. */
  readonly number: number
  /** True if the page ends with the sender's newest decision. */
  readonly isLast: boolean
  /** The next decisions that are still in force, in order. */
  readonly decisions: readonly Certificate[]
}

/** Ends the edge's response to `sync`. It is also a peer's response to an outdated status. */
interface Head {
  readonly kind: 'head'
  /** The number of the decision in progress. */
  readonly number: number
  /** True if the edge stores no more decisions. */
  readonly isFull: boolean
}

/**
 * Tells a proposer whether the sender approves its proposal. It travels over a link, so the edge
 * cannot forge it.
 */
interface Answer {
  readonly kind: 'answer'
  readonly proposalId: string
  readonly isApproved: boolean
}

export type Message =
  | Vote
  | Certificate
  | Status
  | ProposalMessage
  | SyncRequest
  | Head
  | Answer
  | SnapshotPage
  /** The edge has not stored a batch or an upload, because its sender's allowance is used up. */
  | { readonly kind: 'unpaid' }

/** Destinations other than peer ids. `VALIDATORS` and `EVERYONE` include the sender. */
export const EDGE = 'edge'
export const VALIDATORS = 'validators'
export const EVERYONE = 'everyone'
/** The sender of the decisions that a peer loads from its own storage. */
export const STORAGE = 'storage'
