// Defines the frames of a document's socket. Each consists of a 1-byte type, a 4-byte number and a
// payload. What the number means depends on the type (see `TYPES`).

import type { DeclaredClaims } from '../../core/base/declarations.ts'
import { Reader, utf8 } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { unlessThrown } from '../../core/base/formats/parsing.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { SIZES } from '../../core/crypto/suite.ts'

/**
 * Prefix of the subprotocol that holds the first `read` frame, in base64url. Sending that frame
 * with the upgrade request saves a round trip. Further such subprotocols may hold `readFeed`
 * frames.
 */
export const READ_SUBPROTOCOL_PREFIX = 'waypost.read.'
/**
 * How many pages of feeds a client requests at once, and so with the upgrade. The edge closes a
 * socket that leaves too many bytes unread.
 */
export const FEED_PAGES_IN_FLIGHT = 4
/**
 * Headers in which the Worker passes the first frames, the document's validated id and the client's
 * authenticated connection id to the Durable Object. The object cannot take the document's id from
 * the URL, because a URL can encode the same id in several ways.
 */
export const DOCUMENT_HEADERS = {
  read: 'x-waypost-read',
  id: 'x-waypost-document',
  connectionId: 'x-waypost-connection',
} as const

/** The type byte of each frame. Its number is 0 and its payload empty, unless stated here. */
const TYPES = {
  // Requests from a client. The edge answers each with `result`, except for `read` and `sweep`.

  /** Number: 1 to skip the log. Payload: a `ReadRequest`. The answer is `page` or `denied`. */
  read: 0x80,
  /**
   * Payload: an entry of the log or the ACL. Number: 0, or for an ACL entry that the client
   * has just made, the first seq that it has not read. A removal is `stale` if that seq exists.
   */
  append: 0x81,
  /** Number: the part's index. Payload: one part of the next entry's blob. */
  upload: 0x82,
  /** Number: the seq of a large edit. Payload: the part's index (4 bytes). */
  download: 0x83,
  /** Makes the edge close unresponsive sockets. */
  sweep: 0x84,
  /** Number: the checkpoint's seq. Payload: the part's index (4 bytes). */
  downloadCheckpoint: 0x85,
  /** Payload: a list of ACL entries, of which only the last is signed. */
  appendRun: 0x86,
  /**
   * Asks for the content as it was at a date, and returns a `VersionPage`. Number: the last seq
   * received, or 0. Payload: the date (8 bytes).
   */
  readVersion: 0x87,
  /** Its `result` follows the pages of all entries that have been stored so far. */
  barrier: 0x8a,
  /** Payload: a `FeedRead` (feeds/posts.ts). It returns a page of posts. */
  readFeed: 0x8b,
  /** Payload: a `FeedWrite`. It returns a `WriteOutcome`. */
  writeFeed: 0x8c,
  /** Like `readFeed`, but its page has no posts, so it takes less of the socket's rate limit. */
  countFeed: 0x8d,

  // Relayed between clients. The edge sets the number to the address of the sender's socket.

  /** Payload: an encrypted update. */
  edit: 0x88,
  /** Payload: an encrypted presence, which the edge wraps in a `RELAYED_PRESENCE`. */
  presence: 0x89,

  // From the edge.

  /** Payload: a `LogPage`. Once the client has caught up, each new entry arrives in one. */
  page: 0x90,
  /** Number: the edge's ACL version. Payload: an index into `DENIALS` (1 byte). */
  denied: 0x91,
  /** Number: an index into `RESULTS`. Payload: the requested data, if any. */
  result: 0x92,
  /** Number: how many other sockets there are. */
  joined: 0x93,
  /** Number: the address of the socket that has closed. */
  left: 0x94,
  /** Number: the seq of the checkpoint to replace, or 0. */
  checkpointWanted: 0x95,
  /**
   * Payload: a `Share` (shares.ts). It is sent only on the socket of a user's list of documents.
   * The existing shares arrive before the first page with `isLast`, and each change after it.
   */
  share: 0x96,
  /**
   * Payload: the socket's own `Sender`. It precedes the first page with `isLast`, so that a
   * connected client knows its claims, and is repeated when they change.
   */
  self: 0x97,
  /**
   * Number: 1 if the edge does not relay this socket's live edits, and 0 once it does again. The
   * client must not send them over links meanwhile.
   */
  muted: 0x98,
  /** Follows anybody's `sweep`. Number: for how many milliseconds another would find nothing. */
  swept: 0x99,
  /** Payload: a `FeedNews`, for a socket that has read a feed. It precedes the write's `result`. */
  feedNews: 0x9a,
  /** Payload: `NOTICES` (feeds/notices.ts). They are sent where and when shares are. */
  notices: 0x9b,
} as const

/**
 * Why the edge has denied a key: it is not in the ACL, its membership has ended, or its
 * membership has moved to another key. In a room's document, everyone with the same role shares one
 * membership, and `wrong-role` means that the user's token has a different role.
 */
export const DENIALS = ['unknown', 'removed', 'replaced', 'wrong-role'] as const
export type Denial = (typeof DENIALS)[number]

export const RESULTS = [
  'ok',
  /** The log or the ACL has changed. */
  'stale',
  /** Upload the entry's blob, and append the entry again. */
  'needs-blob',
  /** The entry or the document would exceed its maximum size. */
  'too-large',
  'not-allowed',
  /** The writer's allowance is used up, or the edge has reached a Cloudflare limit. */
  'quota',
] as const
export type RequestResult = (typeof RESULTS)[number]

const FRAME_HEADER_BYTES = 5
const FRAME = t.record({ kind: t.code(TYPES), number: t.u32, payload: t.rest })
export type DocumentFrame = t.Infer<typeof FRAME>

export function documentFrame(
  kind: DocumentFrame['kind'],
  number = 0,
  payload: Uint8Array = NO_BYTES,
) {
  return t.encode(FRAME, { kind, number, payload }, FRAME_HEADER_BYTES + payload.length)
}

export const parseDocumentFrame = (bytes: Uint8Array) => t.tryDecode(FRAME, bytes)

// ---- presence -----------------------------------------------------------------------------------

/** Who is behind a socket: the peer and tab that it has proved, and the user in its token. */
export interface Sender {
  readonly id: string
  readonly connectionId: string
  readonly userId?: string | undefined
  readonly claims?: DeclaredClaims | undefined
}

export const encodeSender = (sender: Sender) => utf8(JSON.stringify(sender))

/** Returns undefined if the bytes are empty or malformed. */
export function parseSender(bytes: Uint8Array): Sender | undefined {
  if (bytes.length === 0) {
    return undefined
  }

  const sender = unlessThrown(() => JSON.parse(new TextDecoder().decode(bytes)))
  const hasValidUser = sender?.userId === undefined || typeof sender.userId === 'string'
  const hasIds = typeof sender?.id === 'string' && typeof sender.connectionId === 'string'
  return hasIds && hasValidUser ? sender : undefined
}

/** A presence before its encryption. */
export const TIMED_PRESENCE = t.record({
  /** On the sender's own clock. A presence on a link can overtake one that the edge relays. */
  sentAtMs: t.u48,
  /** True if this answers a join, and so follows the sender's edits that are not in the log. */
  isAnswer: t.flag,
  /** CBOR, or empty if the sender is leaving. */
  encoded: t.rest,
})

export const RELAYED_PRESENCE = t.record({
  /** An encoded Sender. It is empty if all receivers have had it before. */
  sender: t.sized(t.rest, t.u16),
  sealed: t.rest,
})

// ---- reading the log ----------------------------------------------------------------------------

const hash = t.bytes(SIZES.hash)

/** Tells the edge who the client is, and what it has already. */
const READ = t.extensible(
  t.record({
    /** The secret that identifies a member to the edge. */
    accessKey: t.bytes(SIZES.hash),
    aclVersion: t.u16,
    /** Where the client's checkpoint ends, or 0 if it has none. */
    checkpointSeq: t.u32,
    /** The client's last entry of the log, and the running hash of all entries up to that. */
    seq: t.u32,
    digest: hash,
  }),
)

export interface ReadRequest extends t.Infer<typeof READ> {
  /** True to get only the ACL and the feeds, and neither the log nor live frames. */
  readonly skipsLog?: boolean
}

export const encodeReadFrame = (request: ReadRequest) =>
  documentFrame('read', request.skipsLog ? 1 : 0, t.encode(READ, request))
export const parseRead = (payload: Uint8Array) => t.decode(READ, payload)

const ENTRY = t.sized(t.rest, t.u32)
export const ENTRY_LIST = t.list(ENTRY, { count: t.u16 })

const PAGE = t.extensible(
  t.record({
    /** The bits of `PAGE_FLAGS`. */
    flags: t.u8,
    aclVersion: t.u16,
    /** The hash of the last entry of the edge's ACL. */
    aclHash: hash,
    /** The version up to which the edge's ACL has every member's encrypted keys. */
    envelopesCompleteUpTo: t.u16,
    /** The sequence number that precedes the first of `entries`. */
    after: t.u32,
    /** ACL entries that the client lacks. */
    acl: ENTRY_LIST,
    /** The checkpoint's entry. It is empty if there is none, or if the client has it. */
    checkpoint: ENTRY,
    entries: ENTRY_LIST,
  }),
)

export interface LogPage extends Omit<t.Infer<typeof PAGE>, 'flags'> {
  /** True if the client has caught up with this page. Otherwise it must send another `read`. */
  readonly isLast: boolean
  /** True if the client's log is not a prefix of the edge's, so the client must replace its log. */
  readonly isRestart: boolean
  /** Set if the document is deleted, and that can no longer be undone. */
  readonly isDeletionFinal?: boolean
}

const PAGE_FLAGS = { last: 1, restart: 2, final: 4 } as const

export function encodePageFrame(page: LogPage) {
  const last = page.isLast ? PAGE_FLAGS.last : 0
  const restart = page.isRestart ? PAGE_FLAGS.restart : 0
  const final = page.isDeletionFinal ? PAGE_FLAGS.final : 0

  return documentFrame('page', 0, t.encode(PAGE, { ...page, flags: last | restart | final }))
}

export function parsePage(payload: Uint8Array): LogPage {
  const { flags, ...fields } = t.decode(PAGE, payload)
  const has = (flag: number) => (flags & flag) !== 0

  const page = { ...fields, isLast: has(PAGE_FLAGS.last), isRestart: has(PAGE_FLAGS.restart) }
  return has(PAGE_FLAGS.final) ? { ...page, isDeletionFinal: true } : page
}

/** A part of the content as it was at an earlier date. The last page has no entries. */
export const VERSION_PAGE = t.record({
  /** The entry of the checkpoint on which that content builds. It is empty if there is none. */
  checkpoint: ENTRY,
  /** The sequence number that precedes the first of `entries`. */
  after: t.u32,
  /** When the edge stored the entry or checkpoint at `after`. */
  savedAtMs: t.u64,
  entries: ENTRY_LIST,
})
export type VersionPage = t.Infer<typeof VERSION_PAGE>

// ---- requests -----------------------------------------------------------------------------------

/** A client's request, with its frame's number and payload decoded. `TYPES` describes each kind. */
export type DocumentRequest =
  | { readonly kind: 'read'; readonly read: ReadRequest }
  | AppendRequest
  | { readonly kind: 'appendRun'; readonly entries: readonly Uint8Array[] }
  | { readonly kind: 'upload'; readonly partIndex: number; readonly part: Uint8Array }
  | DownloadRequest
  | { readonly kind: 'readVersion'; readonly asOfMs: number; readonly afterSeq: number }
  | { readonly kind: 'barrier' }

export interface AppendRequest {
  readonly kind: 'append'
  readonly bytes: Uint8Array
  /**
   * For an ACL entry that the client has just made, the first seq that it has not read. Undefined
   * if the client merely passes on an existing entry that the edge lacks.
   */
  readonly firstUnreadSeq: number | undefined
}

/** Asks for one part of the large edit or the checkpoint at position `seq` in the log. */
export interface DownloadRequest {
  readonly kind: 'download' | 'downloadCheckpoint'
  readonly seq: number
  readonly partIndex: number
}

/**
 * Returns undefined if the frame is not a request that has an answer.
 *
 * @throws {WireError} if the payload is malformed.
 */
export function parseDocumentRequest(frame: DocumentFrame): DocumentRequest | undefined {
  const { kind, number, payload } = frame

  switch (kind) {
    case 'read':
      return { kind, read: { ...parseRead(payload), skipsLog: number !== 0 } }

    case 'append':
      return { kind, bytes: payload, firstUnreadSeq: number === 0 ? undefined : number }

    case 'appendRun':
      return { kind, entries: t.decode(ENTRY_LIST, payload) }

    case 'upload':
      return { kind, partIndex: number, part: payload }

    // Any bytes after the part's index are ignored.
    case 'download':
    case 'downloadCheckpoint':
      return { kind, seq: number, partIndex: new Reader(payload).u32() }

    case 'readVersion':
      return { kind, asOfMs: t.decode(t.u64, payload), afterSeq: number }

    case 'barrier':
      return { kind }

    default:
      return undefined
  }
}
