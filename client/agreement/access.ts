// Lets another feature, such as the DAG, make decisions in an agreement. Keys that begin with `waypost/` are reserved for features. The
// application never sees their proposals or decisions, and a member abstains on such a key unless a feature has claimed it.

import type { Endpoint, Waypost } from '../core/index.ts'
import type { Decision, OpenProposal } from './api.ts'

export const isFeatureKey = (key: string): boolean => key.startsWith('waypost/')

export interface Claimant {
  /** Resolves if and when we approve. It is also called for our own proposals. */
  approve(proposal: OpenProposal): Promise<true>
  /** Called for each decision on the key, beginning with those that have already been made. */
  decided(decision: Decision): void
}

export interface AgreementAccess {
  readonly id: string
  readonly waypost: Waypost
  /** The members who are not banned. */
  members(): readonly string[]
  /** The other endpoints of those members that are in the room and may send. */
  peers(): readonly Endpoint[]
  /** True in the one tab that signs this member's votes. */
  isVoting(): boolean
  requireSend(): void
  claim(key: string, signal: AbortSignal, claimant: Claimant): void
  /** Waits for the decision without a timeout. */
  propose(key: string, value: unknown, signal: AbortSignal): Promise<Decision>
}

export const accesses = new WeakMap<object, AgreementAccess>()

/** For features only. `caller` names the public function in the error message. */
export function agreementAccessOf(agreement: object, caller: string): AgreementAccess {
  const access = accesses.get(agreement)
  if (access !== undefined) return access
  throw new TypeError(`${caller}: the first argument must be an agreement, from await openAgreement()`)
}
