// Creates and checks the *founding proposal*, the signed record with which an agreement begins. Its
// value lists the edge's id and then the first members. open-agreement.ts signs one if the edge has
// no agreement for the room yet, and otherwise checks the one that the edge presents.

import { signProposal } from '../../protocol/agreement/crypto/signatures.ts'
import { Epoch } from '../../protocol/agreement/ledger.ts'
import type { SignedProposal } from '../../protocol/agreement/types.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { FeatureHost } from '../core/index.ts'
import type { AgreementOptions } from './api.ts'
import { matchesMembers, type ResolvedMembership } from './members.ts'

export function signFounding(
  { suite, self }: FeatureHost,
  { roomHash, edgeId }: { readonly roomHash: string; readonly edgeId: string },
  membership: ResolvedMembership,
): Promise<SignedProposal> {
  return signProposal(suite.hash, self.key, {
    ...membership,
    agreement: roomHash, // The agreement has no id yet.
    timeMs: Date.now(),
    seen: 0, // The number of the newest decision that we know.
    key: 'founding',
    value: [edgeId, ...membership.value],
  })
}

/**
 * Resolves to true if the agreement's first members and validators (the members who vote) are the
 * ones in the options, or if the options name none. Checking only the current members would not be
 * enough: a stranger could found the agreement as its only validator, add the expected members
 * later, and still forge proofs that start from the founding proposal.
 */
export async function hasFirstMembers(
  { waypost }: FeatureHost,
  founding: SignedProposal,
  { members, validators }: AgreementOptions,
): Promise<boolean> {
  if (members === undefined) {
    return true
  }

  const firstEpoch = new Epoch(founding)
  return (
    (await matchesMembers(waypost, members, firstEpoch.members)) &&
    matchesMembers(waypost, validators ?? members, firstEpoch.validators)
  )
}

/** True if the proposal's proposer is the edge that its value names. */
export function isFoundedByEdge({ proposer, value }: SignedProposal): boolean {
  const [edgeId] = value as string[]
  return proposer === edgeId
}

export function unexpectedAgreementError(found: 'a different' | 'no', room: string): WaypostError {
  const problem = `the edge has ${found} agreement for '${room}'`
  return new WaypostError('unverified', problem, {
    hint: 'Check `id`, `members` and `validators`. If they are correct, a stranger founded the agreement first, it was deleted, or the edge is misbehaving.',
  })
}
