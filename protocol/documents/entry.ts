// The layout of entries. README.md in this folder describes each field.

import { Reader, WireError, Writer } from '../core/base/bytes.ts'
import { concat, SIZES } from '../core/crypto/suite.ts'

const FORMAT = 1
/** An entry stores the index of its kind, and of a role. */
const KINDS = ['edit', 'largeEdit', 'vote', 'create', 'invite', 'join', 'remove', 'leave'] as const
export const ROLES = ['read', 'write', 'admin'] as const
export const NO_BYTES: Uint8Array = new Uint8Array()
/** The digest of an empty log, and `previous` of a first entry. */
export const ZERO_HASH: Uint8Array = new Uint8Array(SIZES.hash)

export type EntryKind = (typeof KINDS)[number]
export type DocumentRole = (typeof ROLES)[number]

export interface EntryFields {
  readonly kind: EntryKind
  readonly schema: number
  /** The number of roster entries that the signer knew. */
  readonly version: number
  /** The signer's place in the roster. */
  readonly signer: number
  /** The hash of the roster entry before this one. For an edit: of the signer's edit before it. */
  readonly previous: Uint8Array
  readonly body: Uint8Array
}

export interface LogEntry extends EntryFields {
  readonly content: Uint8Array
  /** Empty if a later entry of the same page covers this one. */
  readonly signature: Uint8Array
  readonly hash: Uint8Array
}

export const isEdit = ({ kind }: EntryFields) => kind === 'edit' || kind === 'largeEdit'

export function entryContent({ kind, schema, version, signer, previous, body }: EntryFields): Uint8Array {
  const header = new Writer(40 + body.length)
    .u8(FORMAT)
    .u8(KINDS.indexOf(kind))
    .u16(schema)
    .u16(version)
    .u16(signer)
  return header.bytes(previous).bytes(body).done()
}

export function encodeLogEntry({ signature, content }: Pick<LogEntry, 'signature' | 'content'>): Uint8Array {
  return new Writer(2 + signature.length + content.length)
    .u16(signature.length)
    .bytes(signature)
    .bytes(content)
    .done()
}

/** Throws a WireError. Its problem is `unknown-type` if the entry is from a newer version of Waypost. */
export function parseLogEntry(bytes: Uint8Array): Omit<LogEntry, 'hash'> {
  const outer = new Reader(bytes)
  const signature = outer.bytes(outer.u16())
  const content = outer.rest()
  const from = new Reader(content)
  const kind = from.u8() === FORMAT ? KINDS[from.u8()] : undefined
  if (kind === undefined) throw new WireError('unknown-type')
  const header = { schema: from.u16(), version: from.u16(), signer: from.u16() }
  return { kind, ...header, previous: from.bytes(SIZES.hash), body: from.rest(), content, signature }
}

/** A place in a log. The digest covers all entries up to `seq`. */
export interface LogPosition {
  readonly seq: number
  readonly digest: Uint8Array
}

export const LOG_START: LogPosition = { seq: 0, digest: ZERO_HASH }

/** Names bytes that are too large for an entry. */
export interface BlobName {
  readonly hash: Uint8Array
  readonly length: number
}

/** Returns the body of a large edit. With a position: the body of a vote. */
export function blobBody({ hash, length }: BlobName, position?: LogPosition): Uint8Array {
  const to = new Writer().bytes(hash).u32(length)
  return (position === undefined ? to : to.u32(position.seq).bytes(position.digest)).done()
}

export function blobOf({ body }: EntryFields): BlobName {
  const from = new Reader(body)
  return { hash: from.bytes(SIZES.hash), length: from.u32() }
}

/** Returns where the checkpoint of a vote ends. */
export function positionOf({ body }: EntryFields): LogPosition {
  const from = new Reader(body)
  from.bytes(SIZES.hash + 4)
  const position = { seq: from.u32(), digest: from.bytes(SIZES.hash) }
  from.end()
  return position
}

/** The public keys of a member or an invitation. */
export interface MemberRecord {
  readonly id: Uint8Array
  readonly signingKey: Uint8Array
  readonly sealingKey: Uint8Array
  /** The hash of the key that opens the document's socket. */
  readonly accessHash: Uint8Array
}

export function encodeMemberRecord({ id, signingKey, sealingKey, accessHash }: MemberRecord): Uint8Array {
  return concat([id, signingKey, sealingKey, accessHash])
}

export function readMemberRecord(from: Reader): MemberRecord {
  return {
    id: from.bytes(SIZES.hash),
    signingKey: from.bytes(SIZES.signaturePublicKey),
    sealingKey: from.bytes(SIZES.kemPublicKey),
    accessHash: from.bytes(SIZES.hash),
  }
}

export function readRole(from: Reader): DocumentRole {
  const role = ROLES[from.u8()]
  if (role === undefined) throw new WireError('bad-value')
  return role
}
