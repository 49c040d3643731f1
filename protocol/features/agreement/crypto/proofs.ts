// Verifies the proof of an agreement's decision offline. A *certificate* holds the votes that
// decided a proposal. The verifier trusts the founding proposal, whose id is the agreement's.
// Members can change, so a proof has a certificate for each later list of them, and finally the one
// for the decision itself.

import { tryDecode } from '../../../core/base/formats/basic-codecs.ts'
import { Epoch } from '../epoch.ts'
import type { Certificate } from '../types.ts'
import { type Crypto, hasQuorum } from './signatures.ts'
import { certificateWithIds, PROOF, proposalWithIds } from './wire.ts'

/**
 * Resolves to the proof's last certificate if the proof starts at this agreement's founding
 * proposal and every certificate is valid, and otherwise to undefined.
 */
export async function checkProof(
  crypto: Crypto,
  proof: Uint8Array,
  agreement: string,
): Promise<Certificate | undefined> {
  const parsed = tryDecode(PROOF, proof)
  if (parsed === undefined) {
    return undefined
  }

  let previousProposal = await proposalWithIds(crypto.hash, parsed.founding)
  if (previousProposal.id !== agreement || previousProposal.key !== 'founding') {
    return undefined
  }

  let lastCertificate: Certificate | undefined

  // Each certificate must be signed by the members that the previous proposal lists.
  for (const certificate of parsed.certificates) {
    // After the founding proposal, only a `members` decision lists members.
    if (lastCertificate !== undefined && previousProposal.key !== 'members') {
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
