// The edge's decision on a request for a pass (pass-request.ts).

import { Reader } from '../base/bytes.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { concat, type Hash, SIZES, type Signatures } from '../crypto/suite.ts'
import { peerIdOf } from '../identity/keys.ts'
import { audienceOf } from './audience.ts'
import { checkChallenge } from './challenge.ts'
import type { KeyRing } from './keys.ts'
import { CHALLENGE_BYTES, PROOF_OF_WORK_BYTES, SCOPE } from './layout.ts'
import { CHALLENGE_TRIES_MAX, PASS_LIFETIME_MS } from './limits.ts'
import { EVERY_CAPABILITY, mintPass } from './pass.ts'
import { NO_SOCKET } from './pass-request.ts'
import { isValidProofOfWork, proofOfWorkBinding } from './proof-of-work.ts'
import type { AdmissionRefusal } from './refusals.ts'
import type { ReplayCache } from './replay-cache.ts'

export const PASS_REQUEST_BYTES =
  CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.signaturePublicKey + SIZES.signature

export interface PassIssuer {
  readonly hash: Hash
  readonly signatures: Signatures
  readonly ring: KeyRing
  readonly spent: ReplayCache
}

export interface GivenPass {
  readonly pass: string
  readonly expiresAtMs: number
  /** The PeerId of its owner. */
  readonly subject: Uint8Array
}

/** The terms of a request: the network and socket that it is for, and the work that the edge demands. */
export interface PassTerms {
  readonly origin: string
  readonly network: string
  /** Set if the request opens a socket. Then it is good once. */
  readonly socket?: Uint8Array | undefined
  /** A challenge with fewer bits counts as expired. Default: 0. */
  readonly bitsMin?: number
  /** Counts a pass that costs no work. Returns false if the address must work for its next one. */
  takeFree(): boolean
}

/**
 * Cheapest checks first: the length; the challenge's form, scope, resource and time; its MAC; whether it is spent; the work, or the free
 * passes of the address. The signature comes last, because it costs more than all of these.
 */
export async function decidePass(
  { hash, signatures, ring, spent }: PassIssuer,
  body: Uint8Array,
  { origin, network, socket, bitsMin = 0, takeFree }: PassTerms,
  nowMs: number,
): Promise<GivenPass | AdmissionRefusal> {
  if (body.length !== PASS_REQUEST_BYTES) return 'malformed'
  const reader = new Reader(body)
  const [bytes, proofOfWork] = [reader.bytes(CHALLENGE_BYTES), reader.bytes(PROOF_OF_WORK_BYTES)]
  const [publicKey, signature] = [reader.bytes(SIZES.signaturePublicKey), reader.rest()]
  const audience = await audienceOf(hash, origin, network)
  const challenge = await checkChallenge(hash, ring, bytes, { scope: SCOPE.pass, resource: audience }, nowMs)
  if (typeof challenge === 'string') return challenge
  if (challenge.bits < bitsMin) return 'expired'
  const triesMax = socket === undefined ? CHALLENGE_TRIES_MAX : 1
  if (spent.isSpent(bytes, triesMax)) return 'spent'
  const subject = await peerIdOf(hash, publicKey)
  if (challenge.bits === 0) {
    if (!takeFree()) return 'expired'
  } else {
    const place = await proofOfWorkBinding(hash, audience, subject)
    if (!(await isValidProofOfWork(hash, challenge, place, proofOfWork))) return 'wrong-proof-of-work'
  }
  if (!spent.take(bytes, nowMs, triesMax)) return 'spent'
  const signed = concat([bytes, audience, socket ?? NO_SOCKET])
  if (!(await signatures.verify(publicKey, CONTEXTS.pass, signed, signature))) return 'wrong-signature'
  const expiresAtMs = Math.floor((nowMs + PASS_LIFETIME_MS) / 1_000) * 1_000
  const granted = { subject, capabilities: EVERY_CAPABILITY, expiresAtMs }
  return { pass: await mintPass(hash, ring.current, network, granted), expiresAtMs, subject }
}
