// Signs and verifies DHT records, and derives their keys. IPNS records are verified elsewhere, by
// the Worker.
//
// Checks run cheapest first: length, layout, time, key and finally the signature.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { type Hash, SIZES, type Signatures } from '../../core/crypto/suite.ts'
import { derivePeerId, type Signer } from '../../core/identity/keys.ts'
import { DHT_CLOCK_SKEW_MS, DHT_TTL_SECONDS_MAX, DHT_TTL_SECONDS_MIN } from '../limits.ts'
import { tryDecodeAnnouncement } from '../records/announcement.ts'
import { encodeValue, type ParsedValue, readRecord, recordBytesMax } from '../records/record.ts'
import {
  encodeSignedRecord,
  type ParsedSignedRecord,
  recordBytesToSign,
  type SignedFields,
} from '../records/signed-record.ts'
import {
  type DhtRefusal,
  type HashCode,
  SHA2_256,
  type SignedRecord,
  type StoredRecord,
  type ValueRecord,
  type Verified,
} from '../types.ts'
import { IPNS, NAME_LABEL, SIGN_RECORD } from './labels.ts'

// ---- keys
//
// Only names need a derivation. A value's key is its digest, and an announcement's is the PeerId.

/**
 * Returns the DHT key of a name. Anyone who knows the owner and the salt can look the name up, but
 * only the owner can sign it.
 */
export function nameKey(hash: Hash, peer: Uint8Array, salt: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(NAME_LABEL, peer, salt)
}

/** Returns the DHT key of an IPNS record, from the multihash that identifies it in IPFS. */
export function ipnsKey(hash: Hash, multihash: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(IPNS, multihash)
}

// ---- lifetimes

type TtlKind = keyof typeof DHT_TTL_SECONDS_MAX

export function isValidTtl(kind: TtlKind, ttlSeconds: number): boolean {
  return ttlSeconds >= DHT_TTL_SECONDS_MIN && ttlSeconds <= DHT_TTL_SECONDS_MAX[kind]
}

/**
 * Converts a TTL to whole seconds, rounding up and clamping it to the limits for this kind of
 * record.
 */
export function toTtlSeconds(kind: TtlKind, ms: number): number {
  return Math.min(DHT_TTL_SECONDS_MAX[kind], Math.max(DHT_TTL_SECONDS_MIN, Math.ceil(ms / 1_000)))
}

interface Times {
  readonly createdMs: number
  readonly ttlSeconds: number
}

/**
 * A record is valid from slightly before its creation time, to allow for clock skew, until its TTL
 * ends.
 */
export function isCurrent(kind: TtlKind, { createdMs, ttlSeconds }: Times, nowMs: number): boolean {
  if (!isValidTtl(kind, ttlSeconds)) {
    return false
  }

  return createdMs <= nowMs + DHT_CLOCK_SKEW_MS && createdMs + ttlSeconds * 1_000 > nowMs
}

// ---- values

/** BLAKE3 is loaded on first use. */
export async function computeDigest(
  hash: Hash,
  code: HashCode,
  value: Uint8Array,
): Promise<Uint8Array> {
  if (code === SHA2_256) {
    return hash.sha256(value)
  }

  const { blake3Of } = await import('./blake3.ts')
  return blake3Of(value)
}

interface NewValue {
  readonly value: Uint8Array
  readonly ttlSeconds: number
  readonly code?: HashCode
}

/** Builds a value record, whose key is the digest of the value. */
export async function makeValue(
  hash: Hash,
  { value, ttlSeconds, code = SHA2_256 }: NewValue,
): Promise<Verified<ValueRecord>> {
  const bytes = encodeValue({ code, ttlSeconds, value })
  const key = await computeDigest(hash, code, value)
  return { kind: 'value', key, ttlSeconds, bytes } as Verified<ValueRecord>
}

// ---- signing and verifying

export type VerifyingSuite = {
  readonly hash: Hash
  readonly signatures: Pick<Signatures, 'verify'>
}

export type NewRecord = Omit<SignedFields, 'salt'> & { readonly salt?: Uint8Array }

/** Signs a name or an announcement. Throws a RangeError if the record could never be accepted. */
export async function signRecord(
  { hash }: Pick<VerifyingSuite, 'hash'>,
  identity: Signer,
  record: NewRecord,
): Promise<Verified<SignedRecord>> {
  const fields = { ...record, salt: record.salt ?? NO_BYTES }
  if (!isValidTtl(fields.kind, fields.ttlSeconds)) {
    throw new RangeError(`the lifetime of the ${fields.kind} is out of range`)
  }

  if (fields.kind === 'announcement' && tryDecodeAnnouncement(fields.value) === undefined) {
    throw new RangeError('invalid announcement; make it with encodeAnnouncement()')
  }

  const signedBytes = recordBytesToSign(fields, identity.key.publicKey)
  const signature = await identity.key.sign(SIGN_RECORD, signedBytes)
  const bytes = encodeSignedRecord(signedBytes, signature)

  return (await toSignedRecord(hash, identity.id, fields, bytes)) as Verified<SignedRecord>
}

/**
 * Fully verifies a record that is claimed to belong to `dhtKey`. The refusal `expired` covers every
 * bad lifetime, including a TTL that is out of range and a creation time in the future.
 */
export async function verifyRecord(
  suite: VerifyingSuite,
  bytes: Uint8Array,
  dhtKey: Uint8Array,
  nowMs: number,
): Promise<Verified<StoredRecord> | DhtRefusal> {
  // A record of an unknown kind has no size limit, and is refused as malformed below.
  const bytesMax = recordBytesMax(bytes)
  if (bytesMax !== undefined && bytes.length > bytesMax) {
    return 'too-large'
  }

  const parsed = dhtKey.length === SIZES.hash ? readRecord(bytes) : undefined
  if (parsed === undefined) {
    return 'malformed'
  }

  switch (parsed.kind) {
    case 'value':
      return verifyValue(suite.hash, parsed, bytes, dhtKey)

    case 'name':
    case 'announcement':
      return verifySigned(suite, parsed, bytes, dhtKey, nowMs)

    // No signature of IPNS is valid here, because only the edge's route /routing/v1/ipns can verify
    // one. As for the other kinds, a wrong key takes precedence as the reason.
    case 'ipns': {
      const expectedKey = await ipnsKey(suite.hash, parsed.name)
      return equalBytes(expectedKey, dhtKey) ? 'wrong-signature' : 'wrong-key'
    }
  }
}

/** A value has no signature. Its key is its digest. */
async function verifyValue(
  hash: Hash,
  { code, ttlSeconds, value }: ParsedValue,
  bytes: Uint8Array,
  dhtKey: Uint8Array,
): Promise<Verified<StoredRecord> | DhtRefusal> {
  if (!isValidTtl('value', ttlSeconds)) {
    return 'expired'
  }

  const digest = await computeDigest(hash, code, value)
  if (!equalBytes(digest, dhtKey)) {
    return 'wrong-key'
  }

  return { kind: 'value', key: dhtKey, ttlSeconds, bytes } as Verified<StoredRecord>
}

/** The key of a name or an announcement is derived from its signer. */
async function verifySigned(
  { hash, signatures }: VerifyingSuite,
  parsed: ParsedSignedRecord,
  bytes: Uint8Array,
  dhtKey: Uint8Array,
  nowMs: number,
): Promise<Verified<StoredRecord> | DhtRefusal> {
  if (parsed.kind === 'announcement' && tryDecodeAnnouncement(parsed.value) === undefined) {
    return 'malformed'
  }

  if (!isCurrent(parsed.kind, parsed, nowMs)) {
    return 'expired'
  }

  const signer = await derivePeerId(hash, parsed.publicKey)
  const record = await toSignedRecord(hash, signer, parsed, bytes)
  if (!equalBytes(record.key, dhtKey)) {
    return 'wrong-key'
  }

  const isSigned = await signatures.verify(
    parsed.publicKey,
    SIGN_RECORD,
    parsed.signedBytes,
    parsed.signature,
  )

  return isSigned ? (record as Verified<StoredRecord>) : 'wrong-signature'
}

async function toSignedRecord(
  hash: Hash,
  peer: Uint8Array,
  { kind, sequence, createdMs, ttlSeconds, salt }: SignedFields,
  bytes: Uint8Array,
): Promise<SignedRecord> {
  const key = kind === 'name' ? await nameKey(hash, peer, salt) : peer
  return {
    kind,
    key,
    peer,
    sequence,
    digest: await hash.sha256(bytes),
    createdMs,
    ttlSeconds,
    bytes,
  }
}
