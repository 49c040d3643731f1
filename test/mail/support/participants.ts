// Mailbox owners and senders for tests and benchmarks of the edge. Their keys and proofs are real,
// but their envelopes are random bytes, since these tests never decrypt one. This file runs in Node
// and in workerd.

import { readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../../protocol/core/admission/limits.ts'
import { hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type IdentityKey, SIZES } from '../../../protocol/core/crypto/suite.ts'
import { nativeHash, nativeSignatures } from '../../../protocol/core/crypto/webcrypto.ts'
import { derivePeerId } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { SIGN_PREKEYS } from '../../../protocol/mail/crypto/labels.ts'
import {
  buildTree,
  encodeSignedFields,
  hashLeaf,
  toSignedMessage,
  writeOneTime,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  accessMac,
  envelopeHash,
  mailResource,
  utcDayNumber,
} from '../../../protocol/mail/crypto/put-proof.ts'
import type { Proof, PutRequest } from '../../../protocol/mail/put-request.ts'

export const KIB = 1024
const HOUR_MS = 3_600_000

const subtle = crypto.subtle as unknown as Subtle
const hash = nativeHash(subtle)
const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

export interface MailOwner {
  readonly key: IdentityKey
  readonly id: Uint8Array
  readonly text: PeerId
  readonly network: string
  /** The key that this owner gives to its contacts. */
  readonly accessKey: Uint8Array
}

export async function newOwner(
  network = 'default',
  seed = random(SIZES.signatureSeed),
): Promise<MailOwner> {
  const key = await nativeSignatures(subtle).signingKey(seed)
  const id = await derivePeerId(hash, key.publicKey)
  return { key, id, text: peerIdText(id), network, accessKey: random(32) }
}

/** Returns random bytes whose length is one of the four envelope sizes. */
export function newEnvelope(bytes = 4 * KIB): Uint8Array {
  const envelope = new Uint8Array(bytes)
  for (let at = 0; at < bytes; at += 65_536) {
    crypto.getRandomValues(envelope.subarray(at, at + 65_536))
  }

  return envelope
}

export async function idOf(envelope: Uint8Array): Promise<Uint8Array> {
  return (await envelopeHash(hash, envelope)).slice(0, 16)
}

export async function accessProof(
  mailbox: Uint8Array,
  accessKey: Uint8Array,
  envelope: Uint8Array,
  day = utcDayNumber(Date.now()),
): Promise<Proof> {
  const mac = await accessMac(hash, accessKey, mailbox, day, await envelopeHash(hash, envelope))
  return { kind: 'access', day, mac }
}

/** Returns a proof of work, which an unknown sender needs. */
export async function workProof(
  mailbox: Uint8Array,
  challenge: Uint8Array,
  envelope: Uint8Array,
  { origin, network }: { readonly origin: string; readonly network: string },
): Promise<Proof> {
  const read = readChallenge(challenge)
  if (read === undefined) {
    throw new Error('the challenge is malformed')
  }

  const resource = await mailResource(hash, await hashAudience(hash, origin, network), mailbox)
  const place = await proofOfWorkBinding(hash, resource, await envelopeHash(hash, envelope))
  const searcher = nonceSearcher(sha256Block(), challenge, place, read.bits, PROOF_OF_WORK_PUZZLES)
  while (!searcher.step(10_000)) {}

  return { kind: 'proofOfWork', challenge, proofOfWork: searcher.proofOfWork() }
}

export type EnvelopeOptions = Partial<Pick<PutRequest, 'priority' | 'ttlS' | 'envelope'>>

export async function contactPut(
  owner: Pick<MailOwner, 'id' | 'accessKey'>,
  { priority = 'normal', ttlS = 3_600, envelope = newEnvelope() }: EnvelopeOptions = {},
): Promise<PutRequest> {
  return { priority, ttlS, proof: await accessProof(owner.id, owner.accessKey, envelope), envelope }
}

/**
 * Returns a publication with a valid signature. Its keys are random, since no test encrypts to
 * them.
 */
export async function publicationOf({ key, id }: MailOwner, count: number): Promise<Uint8Array> {
  const oneTime = Array.from({ length: count }, () => ({
    id: random(8),
    publicKey: random(SIZES.kemPublicKey),
  }))
  const tree = await buildTree(
    hash,
    await Promise.all(oneTime.map((one) => hashLeaf(hash, one.id, one.publicKey))),
  )
  const hour = Math.floor(Date.now() / HOUR_MS)
  const terms = { count, madeHour: hour, endHour: hour + 24, publicKey: random(SIZES.kemPublicKey) }
  const covered = encodeSignedFields({ ...terms, root: tree.root })
  const signature = await key.sign(SIGN_PREKEYS, toSignedMessage(id, covered))
  const parts = oneTime.map((one, index) => writeOneTime({ ...one, index, path: tree.path(index) }))

  return concat([covered, key.publicKey, signature, ...parts])
}
