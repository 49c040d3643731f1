// Decides at the edge whether to issue a pass in response to a client's request (pass-request.ts).

import { concat, Reader, utf8 } from '../base/bytes.ts'
import { toBase64url } from '../base/encoding.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { isEphemeral } from '../crypto/identity-keys.ts'
import { SIZES, type Suite } from '../crypto/suite.ts'
import { compactVerifier } from '../identity/compact-signatures.ts'
import { peerIdOf, peerIdOfPreimage } from '../identity/keys.ts'
import { type AdmissionRefusal, checkChallenge, readChallenge } from './challenge.ts'
import type { KeyRing } from './keys.ts'
import {
  CHALLENGE_BYTES,
  CHALLENGE_LIFETIME_MS,
  PASS_LIFETIME_MS,
  PROOF_OF_WORK_BYTES,
  SCOPE,
} from './limits.ts'
import { mintPass } from './pass.ts'
import { audienceOf, NO_SOCKET } from './pass-request.ts'
import { isValidProofOfWork, proofOfWorkBinding } from './proof-of-work.ts'

/**
 * Maximum number of times that one challenge may be submitted, which allows retries after a lost
 * response. Each attempt costs a signature check. Further attempts are refused as `spent`.
 */
export const CHALLENGE_TRIES_MAX = 4
/**
 * Maximum number of entries in each of the replay cache's two generations. An entry takes about 150
 * bytes. When the newer generation is full, the older one is dropped.
 */
export const SPENT_REMEMBERED_MAX = 8_192

/**
 * Remembers recently used challenges, so that a replayed request is refused and one proof of work
 * cannot buy many signature checks. Each isolate of an edge has its own cache, so this limits
 * replays rather than preventing them.
 */
export class ReplayCache {
  /** The number of uses of each challenge, in two generations. */
  #newer = new Map<string, number>()
  #older = new Map<string, number>()
  #rotatedAtMs = 0

  /** Returns true if the challenge has already been submitted as often as is allowed. */
  isSpent(challenge: Uint8Array, triesMax = CHALLENGE_TRIES_MAX): boolean {
    return this.#count(toBase64url(challenge)) >= triesMax
  }

  /**
   * Records one use of a challenge. Call it only after the proof of work has been verified or
   * waived, so that invalid requests cannot fill the cache. Returns false if the challenge is
   * spent. Another request may have spent it while the proof was being verified.
   */
  take(challenge: Uint8Array, nowMs: number, triesMax?: number): boolean {
    if (this.isSpent(challenge, triesMax)) {
      return false
    }

    this.#rotateIfDue(nowMs)

    const key = toBase64url(challenge)
    this.#newer.set(key, this.#count(key) + 1)
    return true
  }

  #rotateIfDue(nowMs: number): void {
    const hasOlderExpired = nowMs - this.#rotatedAtMs > CHALLENGE_LIFETIME_MS
    const isNewerFull = this.#newer.size >= SPENT_REMEMBERED_MAX

    if (hasOlderExpired || isNewerFull) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#rotatedAtMs = nowMs
    }
  }

  #count(key: string): number {
    return this.#newer.get(key) ?? this.#older.get(key) ?? 0
  }
}

export const PASS_REQUEST_BYTES =
  CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.signaturePublicKey + SIZES.signature

export const EPHEMERAL_PASS_REQUEST_BYTES =
  CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.idPreimage + SIZES.compactSignature

export interface PassIssuer extends Pick<Suite, 'hash' | 'signatures' | 'ed25519'> {
  readonly ring: KeyRing
  readonly spent: ReplayCache
}

export interface IssuedPass {
  readonly pass: string
  readonly expiresAtMs: number
  /** The peer id of the pass's owner. */
  readonly subject: Uint8Array
}

/**
 * The context of a request: the network and socket that it is for, and how much work the edge
 * requires.
 */
export interface PassTerms {
  readonly origin: string
  readonly network: string
  /** Set if the request is part of a socket upgrade. Such a request can be used only once. */
  readonly socket?: Uint8Array | undefined
  /** The caller's network address, if it is known. */
  readonly address?: string | undefined
  /** A challenge with fewer bits counts as expired. The default is 0. */
  readonly bitsMin?: number
  /**
   * Counts a pass that was issued without work. Returns false if the address has used up its free
   * passes.
   */
  takeFree(): boolean
}

interface PassRequest {
  readonly challenge: Uint8Array
  readonly proofOfWork: Uint8Array
  /** The peer id that the request claims. */
  readonly subject: Uint8Array
  hasSigned(message: Uint8Array): Promise<boolean>
}

/**
 * Resolves to undefined if the request is malformed.
 *
 * This is the only place where Ed25519 can earn a pass. The subject is a hash of the kind that we
 * check here, so it is never the id of a persistent identity, and a pass acts only for its subject.
 */
async function readPassRequest(
  issuer: PassIssuer,
  body: Uint8Array,
): Promise<PassRequest | undefined> {
  if (body.length !== PASS_REQUEST_BYTES && body.length !== EPHEMERAL_PASS_REQUEST_BYTES) {
    return undefined
  }

  const reader = new Reader(body)
  const challenge = reader.bytes(CHALLENGE_BYTES)
  const proofOfWork = reader.bytes(PROOF_OF_WORK_BYTES)

  // A persistent identity sends its whole public key, and signs with ML-DSA.
  if (body.length === PASS_REQUEST_BYTES) {
    const publicKey = reader.bytes(SIZES.signaturePublicKey)
    const signature = reader.rest()
    const subject = await peerIdOf(issuer.hash, publicKey)
    const hasSigned = (message: Uint8Array) =>
      issuer.signatures.verify(publicKey, CONTEXTS.pass, message, signature)

    return { challenge, proofOfWork, subject, hasSigned }
  }

  // An ephemeral identity sends the preimage of its id, and signs with Ed25519.
  const preimage = reader.bytes(SIZES.idPreimage)
  if (!isEphemeral(preimage)) {
    return undefined
  }

  const signature = reader.rest()
  const subject = await peerIdOfPreimage(issuer.hash, preimage)
  const hasSigned = async (message: Uint8Array) => {
    const verifier = await compactVerifier(issuer, subject, preimage)
    const isValid = await verifier?.verify(CONTEXTS.pass, message, signature)
    return isValid === true
  }

  return { challenge, proofOfWork, subject, hasSigned }
}

/**
 * Verifies a request and issues the pass. The checks run from cheapest to most expensive: the
 * length, the challenge, the replay cache, the proof of work (or the address's free passes), and
 * finally the signature, which costs more than all the others together.
 */
export async function decidePass(
  issuer: PassIssuer,
  body: Uint8Array,
  { origin, network, socket, address, bitsMin = 0, takeFree }: PassTerms,
  nowMs: number,
): Promise<IssuedPass | AdmissionRefusal> {
  const { hash, ring, spent } = issuer
  const request = await readPassRequest(issuer, body)
  if (request === undefined) {
    return 'malformed'
  }

  const { challenge: bytes, proofOfWork, subject } = request
  const audience = await audienceOf(hash, origin, network)

  // A voucher is a challenge that another peer has paid for, so it needs neither work nor a free
  // pass. Its MAC covers the peer that it was issued for.
  const isVoucher = readChallenge(bytes)?.scope === SCOPE.voucher
  const resource = isVoucher ? await proofOfWorkBinding(hash, audience, subject) : audience
  const scope = isVoucher ? SCOPE.voucher : SCOPE.pass
  const challenge = await checkChallenge(hash, ring, bytes, { scope, resource }, nowMs)
  if (typeof challenge === 'string') {
    return challenge
  }

  if (challenge.bits < bitsMin && !isVoucher) {
    return 'expired'
  }

  const triesMax = socket === undefined ? CHALLENGE_TRIES_MAX : 1
  if (spent.isSpent(bytes, triesMax)) {
    return 'spent'
  }

  if (challenge.bits > 0) {
    const binding = await proofOfWorkBinding(hash, audience, subject)
    const hasWorked = await isValidProofOfWork(hash, challenge, binding, proofOfWork)
    if (!hasWorked) {
      return 'wrong-proof-of-work'
    }
  } else if (!isVoucher && !takeFree()) {
    return 'expired'
  }

  // Others may see a voucher. Attempts are therefore counted per address, and only its owner's
  // signature uses up the voucher itself.
  const attempt = isVoucher ? concat([bytes, utf8(` ${address}`)]) : bytes
  if (!spent.take(attempt, nowMs, triesMax)) {
    return 'spent'
  }

  const isSigned = await request.hasSigned(concat([bytes, audience, socket ?? NO_SOCKET]))
  if (!isSigned) {
    return 'wrong-signature'
  }

  if (isVoucher && !spent.take(bytes, nowMs, triesMax)) {
    return 'spent'
  }

  const expiresAtMs = Math.floor((nowMs + PASS_LIFETIME_MS) / 1_000) * 1_000
  const pass = await mintPass(hash, ring.current, network, { subject, expiresAtMs })
  return { pass, expiresAtMs, subject }
}
