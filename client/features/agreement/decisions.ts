// Converts an agreement's internal records into the objects that the application sees.
// A *certificate* holds the votes that decided a proposal. The *founding* proposal lists the first
// members, and its id is the id of the agreement.

import { encodeProof } from '../../../protocol/features/agreement/crypto/wire.ts'
import type { Certificate, SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { copyValue } from '../../../protocol/features/agreement/values.ts'
import type { Decision, Proposal } from './api.ts'

export function toPublicProposal(proposal: SignedProposal): Proposal {
  const { id, key, proposer, timeMs } = proposal
  return { id, key, value: copyValue(proposal), proposer, time: new Date(timeMs) }
}

/**
 * Converts a certificate into the application's view of a decision. `history` holds every
 * change of the members, ordered by number.
 */
export function toDecision(
  founding: SignedProposal,
  history: readonly Certificate[],
  certificate: Certificate,
): Decision {
  const { number, proposal } = certificate

  const proofSince = (anchorId: string) => buildProof(founding, history, certificate, anchorId)

  return {
    ...toPublicProposal(proposal),
    number,
    proofSince,
    get proof() {
      return proofSince(founding.id)
    },
  }
}

/**
 * Proves a decision to a verifier that trusts only one member list, the *anchor*. The proof
 * includes each later change of members, so that the verifier can follow who was entitled to vote.
 */
function buildProof(
  founding: SignedProposal,
  history: readonly Certificate[],
  certificate: Certificate,
  anchorId: string,
) {
  const memberChanges = history.filter(
    ({ number, proposal }) => number < certificate.number && proposal.key === 'members',
  )

  const anchor = memberChanges.find(({ proposal }) => proposal.id === anchorId)
  if (anchor !== undefined) {
    const laterChanges = memberChanges.slice(memberChanges.indexOf(anchor) + 1)
    return encodeProof(anchor.proposal, [...laterChanges, certificate])
  }

  if (anchorId === founding.id) {
    return encodeProof(founding, [...memberChanges, certificate])
  }

  throw new RangeError(
    'proofSince: expected the id of the agreement, or of an earlier `members` decision',
  )
}
