// Creates and verifies the proof that a sender may write to a mailbox: a login, an access MAC or a
// proof of work. The MAC only shows that the owner trusts the sender, not who the sender is. The
// MAC and the work are bound to the mailbox and the envelope.
//
//   MAC            HMAC(access key, ACCESS ‖ mailbox 32 ‖ day 4 ‖ SHA-256(envelope))[0..16)
//   proof of work  over the resource from `mailResource` and SHA-256(envelope)
//
// The mailbox does not have to remember used proofs: a replayed proof comes with the same envelope,
// which the mailbox recognises by its id.

import { checkChallenge, isAdmissionRefusal } from '../../core/admission/challenge.ts'
import { type KeyRing, mac } from '../../core/admission/keys.ts'
import { SCOPE } from '../../core/admission/limits.ts'
import { isValidProofOfWork, proofOfWorkBinding } from '../../core/admission/proof-of-work.ts'
import { Reader, utf8, Writer } from '../../core/base/formats/bytes.ts'
import { DAY_MS } from '../../core/base/units.ts'
import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Hash } from '../../core/crypto/suite.ts'
import { ENVELOPE_ID_BYTES } from '../frames.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_ENVELOPE_SIZES } from '../limits.ts'
import type { AccessRules } from '../mailbox/owner-store.ts'
import type { SenderKind } from '../mailbox/types.ts'
import { isMailRefusal, type MailRefusal, type Proof } from '../put-request.ts'
import { ACCESS, PROOF_OF_WORK } from './labels.ts'

/**
 * Maximum number of days by which a MAC's date may differ from today, to allow for wrong clocks and
 * delayed envelopes.
 */
const DAYS_OFF_MAX = 1

/** Returns the number of whole days since 1970. */
export const utcDayNumber = (nowMs: number): number => Math.floor(nowMs / DAY_MS)

/**
 * Proofs authenticate this hash of the whole envelope. Its first 16 bytes are the envelope's id.
 */
export const envelopeHash = (hash: Hash, envelope: Uint8Array): Promise<Uint8Array> =>
  hash.sha256(envelope)
export const toEnvelopeId = (digest: Uint8Array): Uint8Array => digest.slice(0, ENVELOPE_ID_BYTES)

export function accessMac(
  hash: Hash,
  key: Uint8Array,
  mailbox: Uint8Array,
  day: number,
  digest: Uint8Array,
): Promise<Uint8Array> {
  const dayBytes = new Writer(4).u32(day).done()
  return mac(hash, key, ACCESS, mailbox, dayBytes, digest)
}

export function isDayNear(day: number, nowMs: number): boolean {
  return Math.abs(day - utcDayNumber(nowMs)) <= DAYS_OFF_MAX
}

/**
 * Returns true if the MAC was made with one of the keys. All keys are tried, so that timing does
 * not reveal which one matched.
 */
export async function isValidAccessMac(
  { hash, mailbox }: Pick<ProofContext, 'hash' | 'mailbox'>,
  keys: readonly Uint8Array[],
  proof: { readonly day: number; readonly mac: Uint8Array },
  digest: Uint8Array,
): Promise<boolean> {
  let matches = false
  for (const key of keys) {
    const isMatch = equalMacs(await accessMac(hash, key, mailbox, proof.day, digest), proof.mac)
    matches = isMatch || matches
  }

  return matches
}

/**
 * Returns the resource of a stranger's proof of work, which is a hash that ties the edge's
 * challenge to one mailbox. `audience` is the hash of the origin and the network
 * (protocol/core/admission/pass.ts).
 */
export function mailResource(
  hash: Hash,
  audience: Uint8Array,
  mailbox: Uint8Array,
): Promise<Uint8Array> {
  return hash.sha256(PROOF_OF_WORK, audience, mailbox)
}

/** A request for a public key has no envelope, so its proof of work is bound to these bytes. */
export const PREKEY_PROOF_CONTENT = new Uint8Array()

export interface ProofContext {
  readonly hash: Hash
  /** The keys with which the edge authenticates its challenges. */
  readonly ring: KeyRing
  readonly mailbox: Uint8Array
  /** The hash of the edge's origin and the network, as for `mailResource`. */
  readonly audience: Uint8Array
  /** True if the request comes from a logged-in user. */
  readonly isLoggedIn?: boolean
}

export interface Proven {
  readonly sender: SenderKind
  /** The envelope's id. */
  readonly id: Uint8Array
}

/**
 * Verifies a put's proof. The cheapest checks run first: the envelope's size, whether the mailbox
 * accepts this kind of sender, and whether the MAC's date or the challenge is valid. The envelope
 * is hashed only if these checks pass.
 */
export async function verifyProof(
  context: ProofContext,
  { proof, envelope }: { readonly proof: Proof; readonly envelope: Uint8Array },
  rules: AccessRules,
  nowMs: number,
): Promise<Proven | MailRefusal> {
  if (envelope.length > MAIL_ENVELOPE_BYTES_MAX) {
    return 'too-large'
  }

  // Envelopes are padded to one of a few fixed sizes.
  const hasPaddedSize = MAIL_ENVELOPE_SIZES.some((size) => size === envelope.length)
  if (!hasPaddedSize) {
    return 'malformed'
  }

  if (proof.kind === 'access') {
    // We can reject these without hashing the envelope.
    if (rules.keys.length === 0 || !isDayNear(proof.day, nowMs)) {
      return 'bad-access'
    }

    const digest = await envelopeHash(context.hash, envelope)
    const isValid = await isValidAccessMac(context, rules.keys, proof, digest)
    return isValid ? { sender: 'contact', id: toEnvelopeId(digest) } : 'bad-access'
  }

  if (!rules.strangers) {
    return 'blocked'
  }

  if (proof.kind === 'proofOfWork') {
    return verifyProofOfWork(context, proof, envelope, nowMs)
  }

  return context.isLoggedIn
    ? { sender: 'contact', id: toEnvelopeId(await envelopeHash(context.hash, envelope)) }
    : 'not-logged-in'
}

/** Verifies a proof of work that pays for a public key from the mailbox, and has no envelope. */
export async function isValidPrekeyProof(
  context: ProofContext,
  proof: Extract<Proof, { kind: 'proofOfWork' }>,
  nowMs: number,
): Promise<boolean> {
  return !isMailRefusal(await verifyProofOfWork(context, proof, PREKEY_PROOF_CONTENT, nowMs))
}

async function verifyProofOfWork(
  { hash, ring, mailbox, audience }: ProofContext,
  proof: Extract<Proof, { kind: 'proofOfWork' }>,
  envelope: Uint8Array,
  nowMs: number,
): Promise<Proven | MailRefusal> {
  const resource = await mailResource(hash, audience, mailbox)
  const terms = { scope: SCOPE.mail, resource }
  const challenge = await checkChallenge(hash, ring, proof.challenge, terms, nowMs)
  if (isAdmissionRefusal(challenge)) {
    return challenge === 'expired' ? 'stale-proof-of-work' : 'bad-proof-of-work'
  }

  const digest = await envelopeHash(hash, envelope)
  const binding = await proofOfWorkBinding(hash, resource, digest)
  if (!(await isValidProofOfWork(hash, challenge, binding, proof.proofOfWork))) {
    return 'bad-proof-of-work'
  }

  return { sender: 'stranger', id: toEnvelopeId(digest) }
}

// ---- sources ------------------------------------------------------------------------------------
//
// A mailbox limits each source separately. The three kinds have numbers from separate ranges.

/** On a closed edge, all contacts who are not logged in share this source. */
export const GUEST_SOURCE = 0

const FIRST_USER_SOURCE = 2 ** 16

/** `userHash` is a keyed hash of the user and the mailbox, so nobody can aim for a collision. */
export function toUserSource(userHash: Uint8Array): number {
  return FIRST_USER_SOURCE + new Reader(userHash).u32()
}

/**
 * Returns a number from 1 to 65,535, which differs from mailbox to mailbox. `addressHash` is a
 * keyed hash of the address, and is undefined if the edge applies no limits per address.
 */
export async function senderSource(
  hash: Hash,
  mailbox: Uint8Array,
  addressHash: string | undefined,
): Promise<number | undefined> {
  if (addressHash === undefined) {
    return undefined
  }

  const digest = await hash.sha256(mailbox, utf8(addressHash))
  return Math.max(1, new Reader(digest).u16())
}
