// Makes and checks the proof that a sender may write to a mailbox: an access MAC, or a proof of work ("proof of work"). The MAC shows only that the
// owner trusts the sender, not who it is. Both are bound to the mailbox and the envelope, so they are not valid for another envelope.
//
//   MAC     HMAC(access key, "waypost/1 mailbox access" ‖ mailbox 32 ‖ day 4 ‖ SHA-256(envelope))[0..16)
//   proof of work   resource SHA-256("waypost/1 mailbox stamp" ‖ audience 32 ‖ mailbox 32), spent by SHA-256(envelope)
//
// A repeated proof has the same envelope, which the mailbox knows by its id. So the mailbox need not remember used proofs.

import { checkChallenge } from '../../core/admission/challenge.ts'
import { type KeyRing, mac } from '../../core/admission/keys.ts'
import { SCOPE } from '../../core/admission/layout.ts'
import { isValidProofOfWork, proofOfWorkBinding } from '../../core/admission/proof-of-work.ts'
import type { AdmissionRefusal } from '../../core/admission/refusals.ts'
import { Reader, utf8, Writer } from '../../core/base/bytes.ts'
import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Hash } from '../../core/crypto/suite.ts'
import type { MailRefusal } from '../frame-types.ts'
import { ENVELOPE_ID_BYTES, type Proof } from '../frames.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_ENVELOPE_CLASSES } from '../limits.ts'
import type { AccessRules, SenderKind } from '../mailbox/types.ts'
import { ACCESS, PROOF_OF_WORK } from './labels.ts'

const DAY_MS = 86_400_000
/** How many days a MAC may be off, because senders' clocks are wrong by hours and envelopes may be delayed. */
const DAYS_OFF_MAX = 1

/** Days since 1970. */
export const dayOf = (nowMs: number): number => Math.floor(nowMs / DAY_MS)

/** Proofs authenticate this hash of the whole envelope. Its first 16 bytes are the envelope's id. */
export const envelopeHash = (hash: Hash, envelope: Uint8Array): Promise<Uint8Array> => hash.sha256(envelope)
export const envelopeIdOf = (ofEnvelope: Uint8Array): Uint8Array => ofEnvelope.slice(0, ENVELOPE_ID_BYTES)

export function accessMac(
  hash: Hash,
  key: Uint8Array,
  mailbox: Uint8Array,
  day: number,
  ofEnvelope: Uint8Array,
): Promise<Uint8Array> {
  const dayBytes = new Writer(4).u32(day).done()
  return mac(hash, key, ACCESS, mailbox, dayBytes, ofEnvelope)
}

function isDayNear(day: number, nowMs: number): boolean {
  return Math.abs(day - dayOf(nowMs)) <= DAYS_OFF_MAX
}

/** Returns true if one of the keys made the MAC. Tries all keys, so that the time does not reveal which one it was. */
export async function checkAccess(
  hash: Hash,
  keys: readonly Uint8Array[],
  mailbox: Uint8Array,
  { day, mac: given }: { readonly day: number; readonly mac: Uint8Array },
  ofEnvelope: Uint8Array,
  nowMs: number,
): Promise<boolean> {
  if (!isDayNear(day, nowMs)) return false
  let fits = false
  for (const key of keys) {
    const same = equalMacs(await accessMac(hash, key, mailbox, day, ofEnvelope), given)
    fits = same || fits
  }
  return fits
}

/**
 * Returns the resource of a challenge for strangers. The proof of work also covers the envelope's hash. `audience` is the hash of the
 * origin and the network, from protocol/core/admission/audience.ts.
 */
export function mailResource(hash: Hash, audience: Uint8Array, mailbox: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(PROOF_OF_WORK, audience, mailbox)
}

/** A proof of work for a one-time prekey covers these bytes instead of an envelope. */
export const PREKEY_PROOF_CONTENT = new Uint8Array()

/** Shortens the keyed hash of a network address to 1 to 65,535. The result differs between mailboxes. */
export async function senderSource(
  hash: Hash,
  mailbox: Uint8Array,
  address: string | undefined,
): Promise<number | undefined> {
  if (address === undefined) return undefined
  return new Reader(await hash.sha256(mailbox, utf8(address))).u16() || 1
}

export interface ProofContext {
  readonly hash: Hash
  readonly ring: KeyRing
  readonly mailbox: Uint8Array
  /** The result of `mailResource`. It is the same for all envelopes, so it is computed once. */
  readonly resource: Uint8Array
}

export interface Proven {
  readonly sender: SenderKind
  readonly source?: number | undefined
  /** The envelope's id. */
  readonly id: Uint8Array
}

/**
 * Makes the cheapest checks first. The size comes first, then whether the mailbox accepts such senders. Next come the day of a MAC, or the
 * format, time and MAC of a challenge. Only then the envelope is hashed, for the access MACs or for the sixteen hashes of the proof of
 * work.
 */
export async function verifyProof(
  context: ProofContext,
  { proof, envelope }: { readonly proof: Proof; readonly envelope: Uint8Array },
  rules: AccessRules,
  nowMs: number,
): Promise<Proven | MailRefusal> {
  if (envelope.length > MAIL_ENVELOPE_BYTES_MAX) return 'too-large'
  const sizes: readonly number[] = MAIL_ENVELOPE_CLASSES
  if (!sizes.includes(envelope.length)) return 'malformed'
  const { hash, mailbox } = context
  if (proof.kind === 'access') {
    if (rules.keys.length === 0 || !isDayNear(proof.day, nowMs)) return 'bad-access'
    const ofEnvelope = await envelopeHash(hash, envelope)
    const fits = await checkAccess(hash, rules.keys, mailbox, proof, ofEnvelope, nowMs)
    return fits ? { sender: 'contact', id: envelopeIdOf(ofEnvelope) } : 'bad-access'
  }
  if (!rules.strangers) return 'blocked'
  return verifyProofOfWork(context, proof, envelope, nowMs)
}

export async function verifyProofOfWork(
  { hash, ring, resource }: ProofContext,
  { challenge: bytes, proofOfWork }: Extract<Proof, { kind: 'proofOfWork' }>,
  envelope: Uint8Array,
  nowMs: number,
): Promise<Proven | MailRefusal> {
  const challenge = await checkChallenge(hash, ring, bytes, { scope: SCOPE.mail, resource }, nowMs)
  if (typeof challenge === 'string') return refusalOf(challenge)
  const ofEnvelope = await envelopeHash(hash, envelope)
  const place = await proofOfWorkBinding(hash, resource, ofEnvelope)
  if (!(await isValidProofOfWork(hash, challenge, place, proofOfWork))) return 'bad-proof-of-work'
  return { sender: 'stranger', id: envelopeIdOf(ofEnvelope) }
}

const refusalOf = (why: AdmissionRefusal): MailRefusal =>
  why === 'expired' ? 'stale-proof-of-work' : 'bad-proof-of-work'
