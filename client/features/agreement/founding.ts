// Creates and checks the *founding proposal*, the signed record with which an agreement begins. It
// names the edge and the first members, and its hash is the agreement's id. The first client to
// open a room's agreement signs it. For the agreement of a whole network, the edge does.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { Epoch, foundingEdgeId, foundingValue } from '../../../protocol/features/agreement/epoch.ts'
import type { SignedProposal } from '../../../protocol/features/agreement/types.ts'
import type { FeatureHost } from '../../host/index.ts'
import type { AgreementOptions } from './api.ts'
import { matchesMembers, type ResolvedMembership } from './members.ts'

export function signFounding(
  { suite, self }: FeatureHost,
  { roomHash, edgeId }: { readonly roomHash: string; readonly edgeId: string },
  { members, validators, devices }: ResolvedMembership,
): Promise<SignedProposal> {
  return signProposal(suite.hash, self.key, {
    // Other proposals name the agreement's id here. That is not known until this one is signed.
    agreement: roomHash,
    timeMs: Date.now(),
    seen: 0, // The number of the newest decision that we know.
    key: 'founding',
    value: foundingValue(edgeId, members),
    validators,
    devices,
  })
}

/**
 * Resolves to true if the agreement's first members and validators (the members who vote) are the
 * ones in the options, or if the options name none. Checking only the current members would not be
 * enough: a stranger could found the agreement as its only validator, add the expected members
 * later, and still forge proofs that start from the founding proposal.
 */
export async function hasExpectedFounders(
  { waypost }: FeatureHost,
  founding: SignedProposal,
  { members, validators }: AgreementOptions,
): Promise<boolean> {
  // The options cannot name `validators` without `members`.
  if (members === undefined) {
    return true
  }

  const firstEpoch = new Epoch(founding)
  return (
    (await matchesMembers(waypost, members, firstEpoch.members)) &&
    matchesMembers(waypost, validators ?? members, firstEpoch.validators)
  )
}

export function isFoundedByEdge(founding: SignedProposal): boolean {
  return founding.proposer === foundingEdgeId(founding)
}

export function missingAgreementError(room: string): WaypostError {
  return unverifiedError(`the edge has no agreement for '${room}'`)
}

export function differentAgreementError(room: string): WaypostError {
  return unverifiedError(`the edge has a different agreement for '${room}'`)
}

function unverifiedError(problem: string): WaypostError {
  return new WaypostError('unverified', problem, {
    hint: 'Check `id`, `members` and `validators`. If they are correct, a stranger founded the agreement first, it was deleted, or the edge is misbehaving.',
  })
}
