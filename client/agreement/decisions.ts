// Converts an agreement's internal records into the objects that the application sees.
// A *certificate* holds the votes that decided a proposal.

import { encodeProof } from '../../protocol/agreement/crypto/wire.ts'
import type { Certificate, SignedProposal } from '../../protocol/agreement/types.ts'
import { copyValue } from '../../protocol/agreement/values.ts'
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

  const proofSince = (id: string) => {
    const memberChanges = history.filter(
      (earlier) => earlier.number < number && earlier.proposal.key === 'members',
    )
    const index = memberChanges.findIndex((change) => change.proposal.id === id)
    if (index < 0 && id !== founding.id) {
      throw new RangeError(
        'proofSince: expected the id of the agreement, or of an earlier `members` decision',
      )
    }

    // A verifier trusts only the *anchor*, which is the member list with the given id. The proof
    // has one certificate for each later change of members, so that the verifier can follow who was
    // entitled to vote.
    const anchor = memberChanges[index]?.proposal ?? founding
    return encodeProof(anchor, [...memberChanges.slice(index + 1), certificate])
  }

  return {
    ...toPublicProposal(proposal),
    number,
    proofSince,
    get proof() {
      return proofSince(founding.id)
    },
  }
}
