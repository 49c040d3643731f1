// A proof of work is a proof of work: sixteen small puzzles over a challenge. It takes a browser about a
// second, and slows down strangers. A native program needs only 10 ms.
//
//   nonce 4 × 16, each so that SHA-256(challenge 32 ‖ i 1 ‖ place 32 ‖ nonce) begins with the challenge's bits as zeros
//
// proof-of-work-solver.ts makes proofs of work. Checking one stops at the first wrong nonce.

import { PROOF_OF_WORK_LABEL } from '../crypto/contexts.ts'
import type { Hash } from '../crypto/suite.ts'
import type { Challenge } from './challenge.ts'
import { PROOF_OF_WORK_BYTES } from './layout.ts'
import { PROOF_OF_WORK_PUZZLES } from './limits.ts'

/**
 * Returns the place where a proof of work is valid: the challenge's resource, and the peer that spends it. Without the peer, one proof of work would buy
 * passes for any number of keys.
 */
export function proofOfWorkBinding(
  hash: Hash,
  resource: Uint8Array,
  spender: Uint8Array,
): Promise<Uint8Array> {
  return hash.sha256(PROOF_OF_WORK_LABEL, resource, spender)
}

export async function isValidProofOfWork(
  hash: Hash,
  challenge: Challenge,
  place: Uint8Array,
  proofOfWork: Uint8Array,
): Promise<boolean> {
  if (proofOfWork.length !== PROOF_OF_WORK_BYTES) return false
  for (let i = 0; i < PROOF_OF_WORK_PUZZLES; i++) {
    const nonce = proofOfWork.subarray(4 * i, 4 * i + 4)
    const digest = await hash.sha256(challenge.bytes, Uint8Array.of(i), place, nonce)
    if (leadingZeros(digest) < challenge.bits) return false
  }
  return true
}

export function leadingZeros(digest: Uint8Array): number {
  let zeros = 0
  for (const byte of digest) {
    zeros += Math.clz32(byte) - 24
    if (byte !== 0) break
  }
  return zeros
}
