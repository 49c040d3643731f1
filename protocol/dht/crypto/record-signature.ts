// Signs and verifies records. The checks run in the order of README.md, cheapest first: length, layout, time, key,
// signature. A node of the mesh also checks quota and sequence, before the signature. So it calls `checkRecord` and
// `proveRecord` separately.

import { equalBytes } from '../../core/base/bytes.ts'
import { type Hash, SIZES, type Signatures } from '../../core/crypto/suite.ts'
import { type Identity, peerIdOf } from '../../core/identity/keys.ts'
import { tryDecodeAnnouncement } from '../records/announcement.ts'
import { readRecord, recordBytesMax } from '../records/record.ts'
import { coveredRecord, encodeSigned, type ReadSigned, type SignedTerms } from '../records/signed-record.ts'
import type { ReadValue } from '../records/value.ts'
import type { DhtRefusal, SignedRecord, StoredRecord, Verified } from '../types.ts'
import { digestOf } from './digest.ts'
import { SIGN_RECORD } from './labels.ts'
import { ipnsKey, nameKey } from './record-keys.ts'
import { isLasting, isTimely } from './validity.ts'

export type VerifyingSuite = { readonly hash: Hash; readonly signatures: Pick<Signatures, 'verify'> }

/** A record that passed all checks but that of its signature. */
export interface CheckedRecord {
  readonly record: StoredRecord
  /** Undefined for a value, which has no signature. */
  readonly signed: ReadSigned | undefined
}

const NO_SALT = new Uint8Array()

export type NewRecord = Omit<SignedTerms, 'salt'> & { readonly salt?: Uint8Array }

/** Throws RangeError if the record would be refused at any time. */
export async function signRecord(
  { hash }: Pick<VerifyingSuite, 'hash'>,
  { key, id }: Identity,
  record: NewRecord,
): Promise<Verified<SignedRecord>> {
  const terms = { ...record, salt: record.salt ?? NO_SALT }
  if (!isLasting(terms.kind, terms.ttlSeconds))
    throw new RangeError(`the lifetime of the ${terms.kind} is out of range`)
  if (terms.kind === 'announcement' && tryDecodeAnnouncement(terms.value) === undefined)
    throw new RangeError('invalid announcement; make it with encodeAnnouncement()')
  const covered = coveredRecord(terms, key.publicKey)
  const bytes = encodeSigned(covered, await key.sign(SIGN_RECORD, covered))
  return (await signedRecord(hash, id, terms, bytes)) as Verified<SignedRecord>
}

/** Runs all checks of a record that is stored under this key. */
export async function verifyRecord(
  suite: VerifyingSuite,
  bytes: Uint8Array,
  key: Uint8Array,
  nowMs: number,
): Promise<Verified<StoredRecord> | DhtRefusal> {
  const checked = await checkRecord(suite.hash, bytes, key, nowMs)
  return typeof checked === 'string' ? checked : proveRecord(suite, checked)
}

export async function checkRecord(
  hash: Hash,
  bytes: Uint8Array,
  key: Uint8Array,
  nowMs: number,
): Promise<CheckedRecord | DhtRefusal> {
  const bytesMax = recordBytesMax(bytes)
  if (bytesMax > 0 && bytes.length > bytesMax) return 'too-large'
  const read = key.length === SIZES.hash ? readRecord(bytes) : undefined
  if (read === undefined) return 'malformed'
  switch (read.kind) {
    case 'value':
      return checkValue(hash, bytes, read, key)
    case 'ipns':
      // IPNS signatures cannot be verified here, so the record is refused. The edge accepts IPNS records at /routing/v1/ipns.
      return equalBytes(await ipnsKey(hash, read.name), key) ? 'wrong-signature' : 'wrong-key'
    default:
      return checkSigned(hash, bytes, read, key, nowMs)
  }
}

export async function proveRecord(
  { signatures }: Pick<VerifyingSuite, 'signatures'>,
  { record, signed }: CheckedRecord,
): Promise<Verified<StoredRecord> | DhtRefusal> {
  const isProved =
    signed === undefined ||
    (await signatures.verify(signed.publicKey, SIGN_RECORD, signed.covered, signed.signature))
  return isProved ? (record as Verified<StoredRecord>) : 'wrong-signature'
}

async function checkValue(
  hash: Hash,
  bytes: Uint8Array,
  { code, ttlSeconds, value }: ReadValue,
  key: Uint8Array,
): Promise<CheckedRecord | DhtRefusal> {
  if (!isLasting('value', ttlSeconds)) return 'expired'
  if (!equalBytes(await digestOf(hash, code, value), key)) return 'wrong-key'
  return { record: { kind: 'value', key, ttlSeconds, bytes }, signed: undefined }
}

async function checkSigned(
  hash: Hash,
  bytes: Uint8Array,
  read: ReadSigned,
  key: Uint8Array,
  nowMs: number,
): Promise<CheckedRecord | DhtRefusal> {
  if (read.kind === 'announcement' && tryDecodeAnnouncement(read.value) === undefined) return 'malformed'
  if (!isTimely(read.kind, read, nowMs)) return 'expired'
  const record = await signedRecord(hash, await peerIdOf(hash, read.publicKey), read, bytes)
  return equalBytes(record.key, key) ? { record, signed: read } : 'wrong-key'
}

async function signedRecord(
  hash: Hash,
  peer: Uint8Array,
  { kind, sequence, createdMs, ttlSeconds, salt }: SignedTerms,
  bytes: Uint8Array,
): Promise<SignedRecord> {
  const key = kind === 'name' ? await nameKey(hash, peer, salt) : peer
  return { kind, key, peer, sequence, digest: await hash.sha256(bytes), createdMs, ttlSeconds, bytes }
}
