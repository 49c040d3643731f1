// Frames on the socket of a document. Each has 1 byte of type, a number of 4 bytes, and a payload.

import { nameOf, Reader, Writer } from '../core/base/bytes.ts'
import { SIZES } from '../core/crypto/suite.ts'
import { type LogPosition, NO_BYTES } from './entry.ts'

/** Prefix of the subprotocol that holds the first `read` frame, in base64url. It saves a round trip. */
export const READ_SUBPROTOCOL_PREFIX = 'waypost.read.'
/** Carry that frame and the checked id from the Worker to the object. A URL can spell one id in many ways. */
export const DOCUMENT_HEADERS = { read: 'x-waypost-read', id: 'x-waypost-document' } as const
/** `POST /v1/documents/sync` has this for each document: its id, and the payload of a `read` frame. */
export const SYNC_ITEM_BYTES = 3 * SIZES.hash + 10

const TYPES = {
  // To the edge
  read: 0x80, //       0, a ReadRequest. The answer is `page` or `denied`
  append: 0x81, //     0 or the first unread seq, an entry. The answer is `result`, as for the next two
  upload: 0x82, //     index, a part of the blob of the next entry
  download: 0x83, //   seq of a large edit (0: the checkpoint), 4 index of a part
  sweep: 0x84, //      0. Closes silent sockets
  // Both ways
  edit: 0x88, //       the sender's address (to the edge: 0), an encrypted update
  awareness: 0x89, //  the same
  // From the edge
  page: 0x90, //       0, a LogPage. After the last page, the edge sends each new entry as a last page
  denied: 0x91, //     version of the edge's roster, 1 byte: 1 if the member was removed
  result: 0x92, //     index in RESULTS, the part of a download
  joined: 0x93, //     number of other sockets. Goes to the new socket too
  left: 0x94, //       address of the socket that closed
  voteWanted: 0x95, // seq at which the checkpoint ends
} as const

export const RESULTS = [
  'ok',
  /** The log or the roster has changed. */
  'stale',
  /** Upload the entry's blob, and append the entry again. */
  'needs-blob',
  'over-quota',
  'not-allowed',
  /** The vote is stored, but another vote names another checkpoint. */
  'differs',
  /** A storage budget of the edge is used up. */
  'quota',
] as const
export type RequestResult = (typeof RESULTS)[number]

export interface DocumentFrame {
  readonly kind: keyof typeof TYPES
  readonly number: number
  readonly payload: Uint8Array
}

export function documentFrame(kind: DocumentFrame['kind'], number = 0, payload = NO_BYTES) {
  return new Writer(5 + payload.length).u8(TYPES[kind]).u32(number).bytes(payload).done()
}

export function parseDocumentFrame(bytes: Uint8Array): DocumentFrame | undefined {
  const kind = nameOf(TYPES, bytes[0] ?? 0)
  if (kind === undefined || bytes.length < 5) return undefined
  const from = new Reader(bytes.subarray(1))
  return { kind, number: from.u32(), payload: from.rest() }
}

/** Says what the client has. */
export interface ReadRequest extends LogPosition {
  readonly accessKey: Uint8Array
  readonly version: number
  /** The seq of its checkpoint, or 0. */
  readonly base: number
}

export function readFrame({ accessKey, version, base, seq, digest }: ReadRequest) {
  return documentFrame(
    'read',
    0,
    new Writer().bytes(accessKey).u16(version).u32(base).u32(seq).bytes(digest).done(),
  )
}

export function parseRead(payload: Uint8Array): ReadRequest {
  const from = new Reader(payload)
  const accessKey = from.bytes(SIZES.hash)
  return { accessKey, version: from.u16(), base: from.u32(), seq: from.u32(), digest: from.bytes(SIZES.hash) }
}

export interface LogPage {
  /** If false, the client reads on. */
  readonly isLast: boolean
  /** True if the client's log is not a part of the edge's. The client replaces it. */
  readonly isRestart: boolean
  /** Of the edge's roster, and the hash of its last entry. */
  readonly version: number
  readonly rosterHash: Uint8Array
  /** The entries follow this seq. */
  readonly after: number
  /** Roster entries that the client lacks. */
  readonly roster: readonly Uint8Array[]
  /** The two votes of the checkpoint, if the client lacks it. */
  readonly votes: readonly Uint8Array[]
  readonly entries: readonly Uint8Array[]
}

export function pageFrame(page: LogPage) {
  const flags = (page.isLast ? 1 : 0) | (page.isRestart ? 2 : 0)
  const lists = [page.roster, page.votes, page.entries]
  const to = new Writer(lists.flat().reduce((bytes, entry) => bytes + 4 + entry.length, 64))
  to.u8(TYPES.page).u32(0).u8(flags).u16(page.version).bytes(page.rosterHash).u32(page.after)
  for (const list of lists) {
    to.u16(list.length)
    for (const entry of list) to.u32(entry.length).bytes(entry)
  }
  return to.done()
}

export function parsePage(payload: Uint8Array): LogPage {
  const from = new Reader(payload)
  const list = () => Array.from({ length: from.u16() }, () => from.bytes(from.u32()))
  const flags = from.u8()
  return {
    isLast: (flags & 1) !== 0,
    isRestart: (flags & 2) !== 0,
    version: from.u16(),
    rosterHash: from.bytes(SIZES.hash),
    after: from.u32(),
    roster: list(),
    votes: list(),
    entries: list(),
  }
}
