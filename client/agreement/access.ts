// In an *agreement*, members propose values for keys, and vote on those proposals. This file lets
// another feature, such as the DAG, use an agreement for its own decisions.
//
// Keys that begin with `waypost/` are reserved for features. The application never sees their
// proposals or decisions, and a member abstains on such a key unless a feature has claimed it.

import type { Endpoint, FeatureHost, Waypost } from '../core/index.ts'
import type { Decision, Proposal } from './api.ts'
import { toDecision, toPublicProposal } from './decisions.ts'
import type { RunningMember } from './member.ts'
import type { Proposals } from './proposals.ts'
import { endpointsWithSendRight, type Scope } from './scope.ts'

export interface AgreementAccess {
  readonly waypost: Waypost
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
   * Reports the key's past and future decisions to the claimant, until the signal aborts. In the
   * voting tab, it also asks the claimant to approve the key's proposals.
   */
  claim(key: string, signal: AbortSignal, claimant: Claimant): void
}

/**
 * Another feature, such as the DAG, that makes its own decisions under a reserved key. It takes the
 * application's place for that key, and is asked to approve every proposal, including its own.
 */
export interface Claimant {
  /** To approve the proposal, the feature calls `approve`, now or later. */
  requestApproval(proposal: Proposal): void
  onDecision(decision: Decision): void
}

/** Records which feature has claimed each reserved key. */
export class Claims {
  readonly #member: RunningMember
  readonly #claimants = new Map<string, Claimant>()

  constructor(member: RunningMember) {
    this.#member = member
  }

  findClaimant(key: string): Claimant | undefined {
    return this.#claimants.get(key)
  }

  /**
   * Registers a claimant until the signal aborts, and tells it what has happened so far. The caller
   * must end any earlier claim on this key first.
   */
  add(key: string, signal: AbortSignal, claimant: Claimant): void {
    signal.throwIfAborted()
    this.#claimants.set(key, claimant)
    signal.addEventListener('abort', () => this.#claimants.delete(key))

    this.#reportPastDecisions(key, claimant)
    this.#requestApprovals(key, claimant)
  }

  #reportPastDecisions(key: string, claimant: Claimant): void {
    // Each decision is stored as a certificate, which holds the proposal and the votes for it.
    const { ledger, decisions: certificates } = this.#member.machine
    for (const certificate of certificates) {
      if (certificate.proposal.key === key) {
        const decision = toDecision(ledger.founding, certificates, certificate)
        claimant.onDecision(decision)
      }
    }
  }

  /** Asks for approval of the key's open proposals. Only the voting tab can approve them. */
  #requestApprovals(key: string, claimant: Claimant): void {
    const openProposals = this.#member.machine.ledger.open
    for (const proposal of openProposals.values()) {
      if (proposal.key === key && this.#member.isVotingTab) {
        claimant.requestApproval(toPublicProposal(proposal))
      }
    }
  }
}

interface AgreementParts {
  readonly member: RunningMember
  readonly proposals: Proposals
  readonly claims: Claims
}

/** Maps each object that `openAgreement` has returned to its interface for features. */
export const accessByHandle = new WeakMap<object, AgreementAccess>()

/** For features only. `caller` names the public function in the error message. */
export function getAgreementAccess(agreement: object, caller: string): AgreementAccess {
  const access = accessByHandle.get(agreement)
  if (access === undefined) {
    throw new TypeError(
      `${caller}: the first argument must be an agreement, from await openAgreement()`,
    )
  }

  return access
}

export function createAccess(
  { waypost }: FeatureHost,
  scope: Scope,
  { member, proposals, claims }: AgreementParts,
): AgreementAccess {
  // The ledger's `epoch` is the current list of members.
  const { ledger } = member.machine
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
