// The layout of a document's signed entries, and of their bodies. The ACL and the log share the
// type `LogEntry`.

import { equalBytes, WireError } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'

const FORMAT = 1
/** Kinds and roles are encoded as their index in these lists. */
const KINDS = [
  // The log.
  'edit',
  'largeEdit', // An edit whose content is stored beside the entry.
  'checkpoint', // A snapshot that replaces the log's beginning.

  // The ACL.
  'create',
  'invite',
  'join', // Turns an invitation into a member.
  'remove', // An admin ends memberships, and replaces the document's keys.
  'leave',
  'add', // An admin adds a member without an invitation, or changes a member's role.
  'replace', // A member moves to a new key.
  'delete', // Deletes the whole document.
  'group', // Adds a slot that all users with one role in a room share.
  'undelete',
] as const
export const ROLES = ['read', 'write', 'admin'] as const
/**
 * The digest of an empty log. It is also the `previous` field of an entry that has no predecessor.
 */
export const ZERO_HASH: Uint8Array = new Uint8Array(SIZES.hash)

/** Size of a key envelope, which holds the read key and the write key for one member. */
export const KEY_ENVELOPE_BYTES = SIZES.kemCiphertext + 2 * SIZES.aeadKey + SIZES.tag

export type EntryKind = (typeof KINDS)[number]
export type DocumentRole = (typeof ROLES)[number]
/** A group is a slot that many users share, so it can never be an admin. */
export type GroupRole = Exclude<DocumentRole, 'admin'>

export function isLowerRole(role: DocumentRole, other: DocumentRole): boolean {
  return ROLES.indexOf(role) < ROLES.indexOf(other)
}

/** The size of the fields before an entry's body. */
const CONTENT_HEADER_BYTES = 40
/** The size of the signature's length and the number of envelopes. */
const LENGTH_FIELDS_BYTES = 4

/** An admin who writes several of these in a row, a run, need sign only the last. */
const RUN_KINDS: readonly EntryKind[] = ['invite', 'add', 'remove', 'group']

const FIELDS = t.prefixed(
  FORMAT,
  t.record({
    kind: t.oneOf(...KINDS),
    /** A number with which the application marks its data model. */
    schema: t.u16,
    /** The ACL's version, which is how many of its entries the signer had seen. */
    version: t.u16,
    /** The number of the signer's slot in the ACL. */
    signer: t.u16,
    /**
     * In an ACL entry, this is the hash of the previous ACL entry. In an edit, it is the hash
     * of the last edit that the same tab signed.
     */
    previous: t.bytes(SIZES.hash),
    body: t.rest,
  }),
)
export type EntryFields = t.Infer<typeof FIELDS>

/** The parts of an entry that are sent and stored. The rest is derived from them. */
interface SignedContent {
  /** The encoded `EntryFields`, including the body. */
  readonly content: Uint8Array
  /** Empty if the signature of a later entry, which is sent along with this one, covers it. */
  readonly signature: Uint8Array
  /**
   * The key envelopes of an ACL entry. Only their hash is signed, so that they can be dropped
   * once a removal has replaced the keys.
   */
  readonly envelopes: readonly Uint8Array[]
}

export interface LogEntry extends EntryFields, SignedContent {
  /** The hash of the document's id and `content`. This is what the signature covers. */
  readonly hash: Uint8Array
}

export const isEdit = ({ kind }: EntryFields) => kind === 'edit' || kind === 'largeEdit'

export const isAclEntry = (entry: EntryFields) => !isEdit(entry) && entry.kind !== 'checkpoint'

const SIGNED = t.record({
  signature: t.sized(t.rest),
  envelopes: t.list(t.bytes(KEY_ENVELOPE_BYTES), { count: t.u16 }),
  content: t.rest,
})

export function encodeEntryFields(fields: EntryFields): Uint8Array {
  return t.encode(FIELDS, fields, CONTENT_HEADER_BYTES + fields.body.length)
}

export function encodeLogEntry(entry: SignedContent): Uint8Array {
  return t.encode(SIGNED, entry, encodedSize(entry))
}

export function encodedSize(entry: SignedContent): number {
  const { signature, envelopes, content } = entry
  const envelopeBytes = envelopes.length * KEY_ENVELOPE_BYTES
  return LENGTH_FIELDS_BYTES + signature.length + envelopeBytes + content.length
}

/**
 * True if a signature on the ACL entry `next` also proves the entry before it, because the same
 * admin made both, and `next` contains the other's hash.
 */
export function isCoveredBy(entry: LogEntry, next: LogEntry): boolean {
  const areRunKinds = RUN_KINDS.includes(entry.kind) && RUN_KINDS.includes(next.kind)
  return areRunKinds && next.signer === entry.signer && equalBytes(next.previous, entry.hash)
}

/**
 * Splits ACL entries into runs. A run ends with the first entry that has a signature, and can
 * only be verified as a whole.
 */
export function splitIntoRuns(entries: readonly LogEntry[]): LogEntry[][] {
  const runs: LogEntry[][] = []
  let start = 0

  for (const [index, { signature }] of entries.entries()) {
    if (signature.length > 0 || index === entries.length - 1) {
      runs.push(entries.slice(start, index + 1))
      start = index + 1
    }
  }

  return runs
}

/**
 * Throws a WireError if the entry is malformed. The error's problem code is `unknown-type` if the
 * entry comes from a newer version of Waypost.
 */
export function parseLogEntry(bytes: Uint8Array): Omit<LogEntry, 'hash'> {
  const signed = t.decode(SIGNED, bytes)

  // The first two bytes tell an entry of a newer version from a malformed one. If they are missing,
  // the defaults pass this check, and decoding then fails below.
  const [format = FORMAT, kind = 0] = signed.content
  if (format !== FORMAT || kind >= KINDS.length) {
    throw new WireError('unknown-type')
  }

  // The decoded fields are views of the same buffer as the envelopes. We copy them, because they
  // would otherwise keep the envelopes in memory after those have been dropped.
  const detach = (view: Uint8Array) => (signed.envelopes.length > 0 ? view.slice() : view)
  const content = detach(signed.content)
  const signature = detach(signed.signature)

  return { ...t.decode(FIELDS, content), envelopes: signed.envelopes, content, signature }
}

/**
 * True for the ACL entries that the edge refuses from a user whose token is read-only. That
 * includes a `remove` that only rotates the keys, because its author could lock the others out by
 * giving them useless envelopes.
 */
export const needsSendRight = ({ kind }: Pick<EntryFields, 'kind'>): boolean =>
  ['create', 'invite', 'add', 'remove', 'delete', 'undelete', 'group'].includes(kind)

// ---- bodies -------------------------------------------------------------------------------------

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

// These two take their field from a `Reader` of an ACL entry's body.
export const readMemberRecord = MEMBER_RECORD.read
export const readRole = t.oneOf(...ROLES).read
