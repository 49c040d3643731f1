// What a mailbox learns about a sender: a hash of its network address, and its proof of work for a prekey.

import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import {
  PREKEY_PROOF_CONTENT,
  type ProofContext,
  senderSource,
  verifyProofOfWork,
} from '../../protocol/mail/crypto/put-proof.ts'
import type { PrekeyDraw } from '../../protocol/mail/mailbox/types.ts'
import type { EdgeContext } from '../core/feature.ts'
import { addressTag } from '../core/middleware/client-address.ts'

export function senderAddress(c: EdgeContext): Promise<string | undefined> {
  return addressTag(c.req.raw, c.env)
}

/** An invalid proof of work counts as a missing one. */
export async function prekeyDrawOf(c: EdgeContext, keys: ProofContext): Promise<PrekeyDraw> {
  const source = await senderSource(keys.hash, keys.mailbox, await senderAddress(c))
  const [challenge, proofOfWork] = (c.req.query('proofOfWork') ?? '')
    .split('.')
    .map((part) => fromBase64url(part))
  if (challenge === undefined || proofOfWork === undefined) return { source, challenge: undefined }
  const proven = await verifyProofOfWork(
    keys,
    { kind: 'proofOfWork', challenge, proofOfWork },
    PREKEY_PROOF_CONTENT,
    Date.now(),
  )
  return { source, challenge: typeof proven === 'string' ? undefined : toBase64url(challenge) }
}
