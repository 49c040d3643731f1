// Verifies the proof of an agreement's decision offline. A *certificate* holds the votes that
// decided a proposal. The verifier trusts one list of members, the *anchor*. Members can change, so
// a proof has a certificate for each later list, and finally the one for the decision itself.

import { tryDecode } from '../../../core/base/formats/basic-codecs.ts'
import { Epoch } from '../epoch.ts'
import type { Certificate } from '../types.ts'
import { type Crypto, hasQuorum } from './signatures.ts'
import { certificateWithIds, PROOF, proposalWithIds } from './wire.ts'

/**
 * Resolves to the proof's last certificate if the proof starts at the trusted proposal and every
 * certificate is valid, and otherwise to undefined.
 */
export async function checkProof(
  crypto: Crypto,
  proof: Uint8Array,
  trustedId: string,
): Promise<Certificate | undefined> {
  const parsed = tryDecode(PROOF, proof)
  if (parsed === undefined) {
    return undefined
  }

  let previousProposal = await proposalWithIds(crypto.hash, parsed.anchor)
  if (previousProposal.id !== trustedId) {
    return undefined
  }

  // The id of an agreement is the id of its founding proposal, which all later proposals name.
  const agreement = previousProposal.key === 'founding' ? trustedId : previousProposal.agreement
  let lastCertificate: Certificate | undefined

  // Each certificate must be signed by the members that the previous proposal lists.
  for (const certificate of parsed.certificates) {
    // Only a `members` decision lists members, or the founding proposal at the start of the chain.
    const isFoundingAnchor = previousProposal.key === 'founding' && lastCertificate === undefined
    if (previousProposal.key !== 'members' && !isFoundingAnchor) {
      return undefined
    }

    const next = await certificateWithIds(crypto.hash, certificate)
    const isLaterDecision =
      next.phase === 'commit' &&
      next.proposal.agreement === agreement &&
      next.number > (lastCertificate?.number ?? 0)
    if (!isLaterDecision || !(await hasQuorum(crypto, new Epoch(previousProposal), next))) {
      return undefined
    }

    lastCertificate = next
    previousProposal = next.proposal
  }

  return lastCertificate
}
