// The messages of an agreement. Hosts check all signatures before a machine gets a message, and sign what it asks for.

/** A signed proposal. */
export interface Vertex {
  /** The hash of `bytes`, as base64url. */
  readonly id: string
  readonly agreement: string
  readonly proposer: string
  /** By the proposer's clock. No decision depends on it. */
  readonly timeMs: number
  /** The number of the newest decision that the proposer knew. */
  readonly seen: number
  readonly key: string
  /** A list of peers if the key is `members`. For `founding`, the edge comes before them. Values of the application stay encoded. */
  readonly value: unknown
  readonly bytes: Uint8Array
}

export type Phase = 'offer' | 'prepare' | 'precommit' | 'commit'

/** The signed part of a vote. */
export interface Ballot {
  readonly phase: Phase
  readonly number: number
  readonly round: number
  readonly vertex: string
}

export interface Signed {
  readonly signer: string
  /** The signer's public key, then its signature. */
  readonly signature: Uint8Array
}

export interface Vote extends Ballot, Signed {
  readonly kind: 'vote'
}

/** An offer has the signature of one leader. A quorum of `prepare` is a lock. The `commit` of over two thirds of the signers is final. */
export interface Certificate extends Omit<Ballot, 'vertex'> {
  readonly kind: 'certificate'
  readonly vertex: Vertex
  readonly votes: readonly Signed[]
}

export interface Status {
  readonly kind: 'status'
  /** The number that the sender is deciding. */
  readonly number: number
  /** The round that the sender asks for. */
  readonly round: number
  readonly approved: readonly string[]
}

export type Message =
  | Vote
  | Certificate
  | Status
  | { readonly kind: 'proposal'; readonly vertex: Vertex }
  /** Asks for all that happened from this number on. */
  | { readonly kind: 'sync'; readonly number: number; readonly takesCheckpoint?: boolean }
  /** Ends the edge's answer to `sync`, with the number that the edge is deciding. */
  | { readonly kind: 'head'; readonly number: number; readonly isFull: boolean }

/** The round of the edge's last offer for a number, in a large agreement. */
export const FINAL_ROUND = 2 ** 31

/** Addresses besides the ids of peers. `MEMBERS` and `EVERYONE` include the sender. */
export const EDGE = 'edge'
export const MEMBERS = 'members'
export const EVERYONE = 'everyone'

export const NEVER = Number.POSITIVE_INFINITY
