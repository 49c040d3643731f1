// The edge's decision on a request for a pass (pass-request.ts).

import { Reader } from '../base/bytes.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { concat, type Hash, SIZES, type Signatures } from '../crypto/suite.ts'
import { peerIdOf } from '../identity/keys.ts'
import { audienceOf, EVERY_CAPABILITY, mintPass } from './pass.ts'
import { checkChallenge, CHALLENGE_BYTES, PROOF_OF_WORK_BYTES, SCOPE, type AdmissionRefusal } from './challenge.ts'
import type { KeyRing } from './keys.ts'
import { PASS_LIFETIME_MS, CHALLENGE_LIFETIME_MS } from './limits.ts'
import { NO_SOCKET } from './pass-request.ts'
import { isValidProofOfWork, proofOfWorkBinding } from './proof-of-work.ts'
import { toBase64url } from '../base/encoding.ts'

/** Requests with one challenge: the first, and retries whose answer was lost. Each costs a signature check. Above this: `spent`. */
export const CHALLENGE_TRIES_MAX = 4
/** Answered challenges in each half of an isolate's memory: 2 × 8,192 × about 150 bytes. Above this, the older half is forgotten. */
export const SPENT_REMEMBERED_MAX = 8_192

/**
 * Remembers recently used challenges, so that a replayed request is refused and one proof of work cannot buy many signature
 * checks. Each isolate of an edge has its own cache, so this limits replays rather than preventing them.
 */
export class ReplayCache {
  #newer = new Map<string, number>()
  #older = new Map<string, number>()
  #rotatedAtMs = 0

  /** Returns true if the challenge was answered as often as is allowed. */
  isSpent(challenge: Uint8Array, triesMax = CHALLENGE_TRIES_MAX): boolean {
    return this.#count(toBase64url(challenge)) >= triesMax
  }

  /**
   * To be called once its work is found good, or was counted as free: nothing else fills the memory. Returns false if the challenge is
   * spent, which it may have become while the proof of work was being checked.
   */
  take(challenge: Uint8Array, nowMs: number, triesMax?: number): boolean {
    if (this.isSpent(challenge, triesMax)) return false
    // The older half has expired, or the memory is full.
    if (nowMs - this.#rotatedAtMs > CHALLENGE_LIFETIME_MS || this.#newer.size >= SPENT_REMEMBERED_MAX) {
      this.#older = this.#newer
      this.#newer = new Map()
      this.#rotatedAtMs = nowMs
    }
    const key = toBase64url(challenge)
    this.#newer.set(key, this.#count(key) + 1)
    return true
  }

  #count(key: string): number {
    return this.#newer.get(key) ?? this.#older.get(key) ?? 0
  }
}

export const PASS_REQUEST_BYTES = CHALLENGE_BYTES + PROOF_OF_WORK_BYTES + SIZES.signaturePublicKey + SIZES.signature

export interface PassIssuer {
  readonly hash: Hash
  readonly signatures: Signatures
  readonly ring: KeyRing
  readonly spent: ReplayCache
}

export interface IssuedPass {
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
): Promise<IssuedPass | AdmissionRefusal> {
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
    const binding = await proofOfWorkBinding(hash, audience, subject)
    if (!(await isValidProofOfWork(hash, challenge, binding, proofOfWork))) return 'wrong-proof-of-work'
  }
  if (!spent.take(bytes, nowMs, triesMax)) return 'spent'
  const signed = concat([bytes, audience, socket ?? NO_SOCKET])
  if (!(await signatures.verify(publicKey, CONTEXTS.pass, signed, signature))) return 'wrong-signature'
  const expiresAtMs = Math.floor((nowMs + PASS_LIFETIME_MS) / 1_000) * 1_000
  const granted = { subject, capabilities: EVERY_CAPABILITY, expiresAtMs }
  return { pass: await mintPass(hash, ring.current, network, granted), expiresAtMs, subject }
}
