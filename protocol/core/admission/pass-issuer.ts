// Decides whether to issue a pass in response to a client's request (pass-request.ts), and limits
// how often one challenge can be used for that.

import { concat, Reader, utf8 } from '../base/formats/bytes.ts'
import { toBase64url } from '../base/formats/encoding.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { isEphemeral } from '../crypto/identity-keys.ts'
import { type Hash, SIZES, type Suite } from '../crypto/suite.ts'
import { compactVerifier } from '../identity/compact-signatures.ts'
import { derivePeerId, peerIdOfPreimage } from '../identity/keys.ts'
import {
  type AdmissionRefusal,
  type Challenge,
  checkChallenge,
  isAdmissionRefusal,
  readChallenge,
} from './challenge.ts'
import type { KeyRing } from './keys.ts'
import {
  CHALLENGE_BYTES,
  CHALLENGE_LIFETIME_MS,
  PASS_LIFETIME_MS,
  PROOF_OF_WORK_BYTES,
  SCOPE,
} from './limits.ts'
import { mintPass } from './pass.ts'
import { hashAudience, NO_SOCKET } from './pass-request.ts'
import { isValidProofOfWork, proofOfWorkBinding } from './proof-of-work.ts'

export const PASS_REQUEST_BYTES =
  CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.signaturePublicKey + SIZES.signature

export const EPHEMERAL_PASS_REQUEST_BYTES =
  CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.idPreimage + SIZES.compactSignature

export interface PassIssuer extends Pick<Suite, 'hash' | 'signatures' | 'ed25519'> {
  readonly ring: KeyRing
  /** The challenges that this isolate has seen recently. */
  readonly replayCache: ReplayCache
}

export interface IssuedPass {
  readonly pass: string
  readonly expiresAtMs: number
  /** The peer id of the pass's owner. */
  readonly subject: Uint8Array
}

/** What the Worker knows about a request, and the conditions on which it issues a pass. */
export interface PassTerms {
  readonly origin: string
  readonly network: string
  /**
   * If the request is part of a socket upgrade, the bytes that identify that socket by its room and
   * session (`roomSocketBinding`). The signature must cover them, and can be used only once.
   */
  readonly socket?: Uint8Array | undefined
  /** The caller's network address, if it is known. */
  readonly address?: string | undefined
  /** A challenge with fewer bits counts as expired. The default is 0. */
  readonly bitsMin?: number
  /**
   * Each address gets a few passes without work. This takes one from the caller's address, or
   * returns false if it has none left.
   */
  claimFreePass(): boolean
}

interface PassRequest {
  readonly challengeBytes: Uint8Array
  readonly proofOfWork: Uint8Array
  /** The peer id that the request claims. */
  readonly subject: Uint8Array
  /** Verifies the request's signature, which must be by the subject and cover this message. */
  isSignedBySubject(message: Uint8Array): Promise<boolean>
}

/** A parsed request, with everything that its checks need. */
interface RequestContext {
  readonly request: PassRequest
  readonly terms: PassTerms
  /** The hash of the edge's origin and the network. */
  readonly audience: Uint8Array
  /** How often the request's challenge may be used. */
  readonly usesMax: number
  readonly nowMs: number
}

/**
 * Verifies a request and issues the pass. The checks run from cheapest to most expensive: the
 * length, the challenge, the replay cache, the proof of work (or the address's free passes), and
 * finally the signature, which costs more than all the others together.
 */
export async function decidePass(
  issuer: PassIssuer,
  body: Uint8Array,
  terms: PassTerms,
  nowMs: number,
): Promise<IssuedPass | AdmissionRefusal> {
  const { hash, ring } = issuer
  const { origin, network, socket } = terms

  const request = await readPassRequest(issuer, body)
  if (request === undefined) {
    return 'malformed'
  }

  const { challengeBytes, subject } = request
  const audience = await hashAudience(hash, origin, network)
  const usesMax = socket === undefined ? CHALLENGE_TRIES_MAX : 1
  const context = { request, terms, audience, usesMax, nowMs }

  const isVoucher = readChallenge(challengeBytes)?.scope === SCOPE.voucher
  const refusal = isVoucher
    ? await redeemVoucher(issuer, context)
    : await redeemChallenge(issuer, context)
  if (refusal !== undefined) {
    return refusal
  }

  // A pass stores its expiry in whole seconds, so we report the same rounded time to the caller.
  const expiresAtMs = Math.floor((nowMs + PASS_LIFETIME_MS) / 1_000) * 1_000
  const pass = await mintPass(hash, ring.current, network, { subject, expiresAtMs })
  return { pass, expiresAtMs, subject }
}

/** Checks a request that answers an ordinary challenge, and counts that challenge as used. */
async function redeemChallenge(
  { hash, ring, replayCache }: PassIssuer,
  context: RequestContext,
): Promise<AdmissionRefusal | undefined> {
  const { request, terms, audience, usesMax, nowMs } = context
  const { challengeBytes } = request
  const { bitsMin = 0, claimFreePass } = terms

  const purpose = { scope: SCOPE.pass, resource: audience }
  const challenge = await checkChallenge(hash, ring, challengeBytes, purpose, nowMs)
  if (isAdmissionRefusal(challenge)) {
    return challenge
  }

  // The edge now requires more work than this challenge asks for. `expired` makes the client try
  // again with a new challenge.
  if (challenge.bits < bitsMin) {
    return 'expired'
  }

  if (replayCache.isSpent(challengeBytes, usesMax)) {
    return 'spent'
  }

  if (challenge.bits > 0) {
    if (!(await verifyProofOfWork(hash, challenge, context))) {
      return 'wrong-proof-of-work'
    }
  } else if (!claimFreePass()) {
    // The address has used up its free passes, so the client needs a challenge that requires work.
    return 'expired'
  }

  // Count this use before the expensive signature check.
  if (!replayCache.recordUse(challengeBytes, nowMs, usesMax)) {
    return 'spent'
  }

  return (await verifySignature(context)) ? undefined : 'wrong-signature'
}

/** Checks a request that presents a voucher, and counts that voucher as used. */
async function redeemVoucher(
  { hash, ring, replayCache }: PassIssuer,
  context: RequestContext,
): Promise<AdmissionRefusal | undefined> {
  const { request, terms, usesMax, nowMs } = context
  const { challengeBytes } = request

  // A voucher's MAC also covers the peer that it was issued for.
  const purpose = { scope: SCOPE.voucher, resource: await hashAudienceAndPeer(hash, context) }
  const voucher = await checkChallenge(hash, ring, challengeBytes, purpose, nowMs)
  if (isAdmissionRefusal(voucher)) {
    return voucher
  }

  if (replayCache.isSpent(challengeBytes, usesMax)) {
    return 'spent'
  }

  // The edge issues its vouchers with 0 bits. But a voucher has the format of a challenge, and we
  // never ignore the work that one states.
  if (voucher.bits > 0 && !(await verifyProofOfWork(hash, voucher, context))) {
    return 'wrong-proof-of-work'
  }

  // Count this use before the expensive signature check. Others may see a voucher and must not be
  // able to use it up, so unverified uses are counted for each address separately.
  const voucherAtAddress = concat([challengeBytes, utf8(` ${terms.address}`)])
  if (!replayCache.recordUse(voucherAtAddress, nowMs, usesMax)) {
    return 'spent'
  }

  if (!(await verifySignature(context))) {
    return 'wrong-signature'
  }

  // The signature shows that this is the voucher's owner, so now the voucher itself counts as used.
  return replayCache.recordUse(challengeBytes, nowMs, usesMax) ? undefined : 'spent'
}

/** The claimed peer id is part of the binding, so a proof that was made for another peer fails. */
async function verifyProofOfWork(
  hash: Hash,
  challenge: Challenge,
  context: RequestContext,
): Promise<boolean> {
  const binding = await hashAudienceAndPeer(hash, context)
  return isValidProofOfWork(hash, challenge, binding, context.request.proofOfWork)
}

/** Returns the hash that ties a proof of work or a voucher to this edge and the requesting peer. */
function hashAudienceAndPeer(
  hash: Hash,
  { audience, request }: RequestContext,
): Promise<Uint8Array> {
  return proofOfWorkBinding(hash, audience, request.subject)
}

function verifySignature({ request, audience, terms }: RequestContext): Promise<boolean> {
  return request.isSignedBySubject(
    concat([request.challengeBytes, audience, terms.socket ?? NO_SOCKET]),
  )
}

/**
 * Resolves to undefined if the request is malformed.
 *
 * This is the only place where an Ed25519 signature can earn a pass. That does not weaken
 * persistent identities: a peer id commits to whether its identity is ephemeral, we check that flag
 * here, and a pass acts only for its own peer id.
 */
async function readPassRequest(
  issuer: PassIssuer,
  body: Uint8Array,
): Promise<PassRequest | undefined> {
  if (body.length !== PASS_REQUEST_BYTES && body.length !== EPHEMERAL_PASS_REQUEST_BYTES) {
    return undefined
  }

  const reader = new Reader(body)
  const challengeBytes = reader.bytes(CHALLENGE_BYTES)
  const proofOfWork = reader.bytes(PROOF_OF_WORK_BYTES)

  // A persistent identity sends its whole public key, and signs with ML-DSA.
  if (body.length === PASS_REQUEST_BYTES) {
    const publicKey = reader.bytes(SIZES.signaturePublicKey)
    const signature = reader.rest()
    const subject = await derivePeerId(issuer.hash, publicKey)
    const isSignedBySubject = (message: Uint8Array) =>
      issuer.signatures.verify(publicKey, CONTEXTS.pass, message, signature)

    return { challengeBytes, proofOfWork, subject, isSignedBySubject }
  }

  // An ephemeral identity sends the preimage of its id, and signs with Ed25519.
  const preimage = reader.bytes(SIZES.idPreimage)
  if (!isEphemeral(preimage)) {
    return undefined
  }

  const signature = reader.rest()
  const subject = await peerIdOfPreimage(issuer.hash, preimage)
  const isSignedBySubject = async (message: Uint8Array) => {
    const verifier = await compactVerifier(issuer, subject, preimage)
    const isValid = await verifier?.verify(CONTEXTS.pass, message, signature)
    return isValid === true
  }

  return { challengeBytes, proofOfWork, subject, isSignedBySubject }
}

// ---- spent challenges ---------------------------------------------------------------------------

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
    return this.#countUses(toBase64url(challenge)) >= triesMax
  }

  /**
   * Records one use of a challenge. Call it only after the proof of work has been verified or
   * waived, so that invalid requests cannot fill the cache. Returns false if the challenge is
   * spent. Another request may have spent it while the proof was being verified.
   */
  recordUse(challenge: Uint8Array, nowMs: number, triesMax?: number): boolean {
    if (this.isSpent(challenge, triesMax)) {
      return false
    }

    this.#rotateIfDue(nowMs)

    const key = toBase64url(challenge)
    this.#newer.set(key, this.#countUses(key) + 1)
    return true
  }

  /** Drops the older generation, which is cheaper than tracking the age of each entry. */
  #rotateIfDue(nowMs: number): void {
    const hasOlderExpired = nowMs - this.#rotatedAtMs > CHALLENGE_LIFETIME_MS
    const isNewerFull = this.#newer.size >= SPENT_REMEMBERED_MAX

    if (hasOlderExpired || isNewerFull) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#rotatedAtMs = nowMs
    }
  }

  #countUses(key: string): number {
    return this.#newer.get(key) ?? this.#older.get(key) ?? 0
  }
}
