// The messages of an agreement, which is a numbered log of decisions on which a room's voting
// members (*validators*) agree. The state machines in log/ and member/ do no cryptography. The code
// that runs them verifies all signatures before passing a message in, and signs ballots at their
// request.

/** A value that a member proposes for a key. */
export interface SignedProposal {
  /** The hash of `bytes`, as base64url. */
  readonly id: string
  /** The id of the agreement. A founding proposal has a hash of the room's name instead. */
  readonly agreement: string
  readonly proposer: string
  /** The time on the proposer's clock. No decision depends on it. */
  readonly timeMs: number
  /** The number of the newest decision that the proposer knew. */
  readonly seen: number
  readonly key: string
  /**
   * For the key `members`, this is a list of peer ids. For `founding`, it is the edge's id followed
   * by those of the members. Owner, ban and role values are decoded, while all other values stay
   * CBOR-encoded.
   */
  readonly value: unknown
  /** In a list of members, those who vote. If it is empty, they all do. */
  readonly validators?: readonly string[]
  /** In a list of members, the device that votes for each validator. See `Ledger.votingDevice`. */
  readonly devices?: readonly string[]
  /** The whole encoded proposal, including the signature. */
  readonly bytes: Uint8Array
}

/** The steps of a vote. A leader offers a proposal, and the validators then vote on it twice. */
export type Phase = 'offer' | 'prepare' | 'commit'

/** The signed part of a vote. */
export interface Ballot {
  readonly phase: Phase
  /** Decisions are numbered consecutively. */
  readonly number: number
  /** The attempt at this decision. Each round has another leader, and the edge leads round 0. */
  readonly round: number
  /** The id of the proposal. */
  readonly proposal: string
}

export interface Signed {
  readonly signer: string
  /** The signer's public key, followed by its signature. */
  readonly signature: Uint8Array
}

export interface Vote extends Ballot, Signed {
  readonly kind: 'vote'
}

/**
 * Signatures on one ballot. An offer is signed by the leader, a quorum of `prepare` votes forms a
 * lock, and `commit` votes from over two thirds of the validators make a decision final.
 */
export interface Certificate extends Omit<Ballot, 'proposal'> {
  readonly kind: 'certificate'
  readonly proposal: SignedProposal
  readonly votes: readonly Signed[]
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

export type Message =
  | Vote
  | Certificate
  | Status
  | { readonly kind: 'proposal'; readonly proposal: SignedProposal }
  /**
   * Requests everything from this decision number onwards. With `takesCheckpoint`, the edge may
   * leave out decisions that later ones have replaced.
   */
  | { readonly kind: 'sync'; readonly number: number; readonly takesCheckpoint: boolean }
  /**
   * Carries the number of the decision in progress. It ends the edge's response to `sync`, and is a
   * peer's response to an outdated status. `isFull` means that the edge stores no more decisions.
   */
  | { readonly kind: 'head'; readonly number: number; readonly isFull: boolean }
  /**
   * Tells a proposer whether the sender approves its proposal. It travels over a link, so the edge
   * cannot forge it.
   */
  | { readonly kind: 'answer'; readonly proposal: string; readonly isApproved: boolean }

/** Destinations other than peer ids. `VALIDATORS` and `EVERYONE` include the sender. */
export const EDGE = 'edge'
export const VALIDATORS = 'validators'
export const EVERYONE = 'everyone'
