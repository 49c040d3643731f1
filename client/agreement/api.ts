// The public types of `waypost/agreement`.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { CallOptions, Closable, On, PeerId } from '../core/index.ts'

export interface AgreementOptions<Value = unknown> extends CallOptions {
  /** The agreement to expect, from an invitation. Any other is refused, and none is founded. */
  readonly id?: string
  /** The first members. An agreement that was founded with others is refused. Without it, the founder is the only first member. */
  readonly members?: readonly PeerId[]
  /** Says whether we vote for another member's proposal. It may ask the user. Default: yes, except to a network's `supernodes`. */
  approve?(proposal: OpenProposal<Value | readonly PeerId[]>): boolean | Promise<boolean>
}

export interface Agreement<Value = unknown> extends Closable {
  /** The hash of the founding. Proofs are checked against it. */
  readonly id: string
  /** `halted` while too few members can be reached. Decisions stay readable. */
  readonly state: 'ready' | 'halted' | 'closed'
  /** The peers that vote. */
  readonly members: readonly PeerId[]
  /** Resolves when the value is final. Rejects with `declined` if another proposal for the key wins. After `timeout` it can still become final. */
  propose(key: string, value: Value, options?: CallOptions): Promise<Decision<Value>>
  /** Proposes the whole new list of members, at most 500. The old members decide. */
  updateMembers(members: readonly PeerId[], options?: CallOptions): Promise<Decision<readonly PeerId[]>>
  /** Returns the newest decision for a key. */
  get(key: string): Decision<Value> | undefined
  readonly on: On<AgreementEvents<Value>>
}

export interface AgreementEvents<Value = unknown> {
  /** Also for the key `members`. */
  decision(decision: Decision<Value | readonly PeerId[]>): void
  /** `error` says why an agreement closed that we did not close. */
  state(state: Agreement['state'], error?: WaypostError): void
  /** The edge has lied, or is full. `evidence` has two offers that it signed for one number, or is empty. */
  problem(error: WaypostError, evidence: readonly Uint8Array[]): void
}

export interface Proposal<Value = unknown> {
  readonly id: string
  readonly key: string
  readonly value: Value
  readonly proposer: PeerId
  /** By the proposer's clock, which may be wrong. */
  readonly time: Date
}

export interface OpenProposal<Value = unknown> extends Proposal<Value> {
  /** Aborted when the answer no longer matters. */
  readonly signal: AbortSignal
}

export interface VerifiedDecision<Value = unknown> extends Proposal<Value> {
  /** Decisions count from 1. A higher number is newer. */
  readonly number: number
}

export interface Decision<Value = unknown> extends VerifiedDecision<Value> {
  /** For `verifyDecision(proof, agreement.id)`. */
  readonly proof: Uint8Array<ArrayBuffer>
  /** Returns a shorter proof, for `verifyDecision(proof, id)`. `id` is that of an earlier `members` decision. */
  proofSince(id: string): Uint8Array<ArrayBuffer>
}
