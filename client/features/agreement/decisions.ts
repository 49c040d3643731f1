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
 * certificate, ordered by number.
 */
export function toDecision(
  founding: SignedProposal,
  history: readonly Certificate[],
  certificate: Certificate,
): Decision {
  const { number, proposal } = certificate

  return {
    ...toPublicProposal(proposal),
    number,
    get proof() {
      return buildProof(founding, history, certificate)
    },
  }
}

/**
 * Proves a decision to a verifier that trusts only the founding proposal. The proof includes each
 * change of members, so that the verifier can follow who was entitled to vote.
 */
function buildProof(
  founding: SignedProposal,
  history: readonly Certificate[],
  certificate: Certificate,
) {
  const memberChanges = history.filter(
    ({ number, proposal }) => number < certificate.number && proposal.key === 'members',
  )

  return encodeProof(founding, [...memberChanges, certificate])
}
