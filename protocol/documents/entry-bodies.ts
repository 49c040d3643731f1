// The bodies of a document's signed entries (entry.ts), and the records that they are made of.

import * as t from '../core/base/codec.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { type EntryFields, ROLES, ZERO_HASH } from './entry.ts'

const hash = t.bytes(SIZES.hash)

/** A position in a log. The digest is a running hash of all entries up to `seq`. */
const POSITION = t.record({ seq: t.u32, digest: hash })
export type LogPosition = t.Infer<typeof POSITION>

export const LOG_START: LogPosition = { seq: 0, digest: ZERO_HASH }

const BLOB_NAME = t.record({ hash, length: t.u32 })
const CHECKPOINT = t.record({ blob: BLOB_NAME, position: POSITION })

/** The hash and the size of a blob, which holds data that is too large for an entry. */
export type BlobName = t.Infer<typeof BLOB_NAME>

export function largeEditBody(blob: BlobName): Uint8Array {
  return t.encode(BLOB_NAME, blob)
}

/** `position` is that of the last entry that the checkpoint replaces. */
export function checkpointBody(blob: BlobName, position: LogPosition): Uint8Array {
  return t.encode(CHECKPOINT, { blob, position })
}

/** Works for a large edit and for a checkpoint, whose bodies both begin with the blob's name. */
export const readBlobName = ({ body }: EntryFields): BlobName =>
  t.decode(t.extensible(BLOB_NAME), body)

/** Returns the log position at which a checkpoint ends. */
export const readLogPosition = ({ body }: EntryFields): LogPosition =>
  t.decode(CHECKPOINT, body).position

const MEMBER_RECORD = t.record({
  id: hash,
  signingKey: t.bytes(SIZES.signaturePublicKey),
  sealingKey: t.bytes(SIZES.kemPublicKey),
  /** The hash of the key that opens the document's socket. */
  accessHash: hash,
})

/** The public keys of a member or an invitation. */
export type MemberRecord = t.Infer<typeof MEMBER_RECORD>

export const encodeMemberRecord = (record: MemberRecord): Uint8Array =>
  t.encode(MEMBER_RECORD, record)

// These two take their field from a `Reader` of a roster entry's body.
export const readMemberRecord = MEMBER_RECORD.read
export const readRole = t.oneOf(...ROLES).read
