// In an *agreement*, members propose values for keys, and vote on those proposals. This file lets
// another feature, such as the DAG, use an agreement for its own decisions.
//
// Keys that begin with `waypost/` are reserved for features. The application never sees their
// proposals or decisions, and a member abstains on such a key unless a feature has claimed it.

import type { BaseWaypost, Endpoint, FeatureHost, Handle } from '../../host/index.ts'
import type { Decision } from './api.ts'
import type { Claimant, Claims } from './claims.ts'
import type { RunningMember } from './member.ts'
import type { Proposals } from './proposals.ts'
import { endpointsWithSendRight, type Scope } from './scope.ts'

export interface AgreementAccess {
  readonly waypost: BaseWaypost
  /** The id of the agreement. */
  readonly id: string
  /** The members that are not banned. */
  members(): readonly string[]
  /** The members that vote and are not banned. */
  validators(): readonly string[]
  /** The tabs and devices in the room, except this one, of unbanned members who may send. */
  endpoints(): readonly Endpoint[]
  /** Throws if this user has read-only access. */
  assertMaySend(): void
  /** True in the one tab that signs this member's votes. */
  isVotingTab(): boolean
  /** True if the proposal can still be decided. */
  isOpen(proposalId: string): boolean
  approve(proposalId: string): void
  /** Resolves once the proposal is decided. There is no timeout. */
  propose(key: string, value: unknown, signal: AbortSignal): Promise<Decision>
  /**
   * Reports the key's past and future decisions to the claimant, until the signal aborts. Pruned
   * ones are left out, but the newest never is. In the voting tab, it also asks the claimant to
   * approve the key's proposals.
   */
  claim(key: string, signal: AbortSignal, claimant: Claimant): void
}

interface AgreementParts {
  readonly member: RunningMember
  readonly proposals: Proposals
  readonly claims: Claims
}

/** What is behind an object that `openAgreement` has returned. */
interface OpenAgreement {
  readonly waypost: BaseWaypost
  /** The room in which the members meet. */
  readonly name: string
  /** Its handle on the agreement that all callers share, as a parent for what they share too. */
  readonly shared: Pick<Handle, 'signal'>
  /** Call this only once the agreement is ready. */
  getAccess(): AgreementAccess
}

const openAgreements = new WeakMap<object, OpenAgreement>()

/** Lets the features to which the application passes `agreement` use it. */
export function registerAgreement(agreement: object, open: OpenAgreement): void {
  openAgreements.set(agreement, open)
}

/** For features only. `caller` names the public function in the error message. */
export function getOpenAgreement(agreement: object, caller: string): OpenAgreement {
  const open = openAgreements.get(agreement)
  if (open === undefined) {
    throw new TypeError(`${caller}: the first argument must be an agreement, from openAgreement()`)
  }

  return open
}

export function createAccess(
  { waypost }: FeatureHost,
  scope: Scope,
  { member, proposals, claims }: AgreementParts,
): AgreementAccess {
  // The ledger's `epoch` is the current list of members.
  const { ledger } = member
  const isUnbannedMember = (peer: string) => ledger.epoch.isMember(peer) && !ledger.isBanned(peer)

  return {
    waypost,
    id: ledger.founding.id, // The founding is the record that created the agreement.
    members: () => ledger.epoch.members.filter(isUnbannedMember),
    validators: () => ledger.epoch.validators.filter(isUnbannedMember),
    endpoints: () => endpointsWithSendRight(scope).filter(({ id }) => isUnbannedMember(id)),
    assertMaySend: () => scope.assertMaySend(),
    isVotingTab: () => member.isVotingTab,
    isOpen: (id) => ledger.open.has(id),
    approve: (id) => member.dispatch({ kind: 'approved', proposalId: id }),
    propose: (key, value, signal) =>
      proposals.propose({ key, value }, { signal, timeoutMs: Infinity }),
    claim: (key, signal, claimant) => claims.add(key, signal, claimant),
  }
}
