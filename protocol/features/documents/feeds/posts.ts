// The format and the limits of feeds. README.md explains the protocol.

import { WaypostError } from '../../../core/base/errors.ts'
import { encodeCbor, tryDecodeCbor } from '../../../core/base/formats/cbor.ts'
import * as t from '../../../core/base/formats/codec.ts'
import { KIB } from '../../../core/base/units.ts'
import { peerIdCodec } from '../../../core/identity/peer-id-codec.ts'
import { ATTACHMENT_ID_BYTES } from '../../attachments/limits.ts'
import { parseReference } from '../../attachments/reference.ts'

/** Every member downloads a post unasked, so more than this is `too-large`, and needs a file. */
export const POST_BYTES_MAX = 16 * KIB
/** Encryption adds a nonce and a tag. */
const SEALED_BYTES_MAX = POST_BYTES_MAX + 28
/** Each file costs rows when its post is stored and deleted. More are a `RangeError`. */
export const POST_FILES_MAX = 10

export const DEFAULT_PAGE_SIZE = 50
/** Bounds the rows that one request reads. More are a `RangeError`. */
export const PAGE_SIZE_MAX = 200
/** A post is stored within this many positions of its anchor, or else answered with `behind`. */
export const ANCHOR_REACH = 200
export const TAG_BYTES = 9

const FEED_NAME = /^[\w.:@-]{1,64}$/

export function checkFeedName(caller: string, name: string): void {
  if (typeof name !== 'string' || !FEED_NAME.test(name)) {
    throw new TypeError(`${caller}: a feed's name must have 1 to 64 letters, digits or _.:@-`)
  }
}

export function checkPageSize(what: string, size: number): void {
  if (!Number.isInteger(size) || size < 0 || size > PAGE_SIZE_MAX) {
    throw new RangeError(`${what} must be a whole number from 0 to ${PAGE_SIZE_MAX}`)
  }
}

// ---- frames -------------------------------------------------------------------------------------

const feed = t.checked(t.sized(t.text, t.u8), (name) => FEED_NAME.test(name))
const tag = t.base64url(TAG_BYTES)
const fileIds = t.list(t.base64url(ATTACHMENT_ID_BYTES), { count: t.u8, max: POST_FILES_MAX })
const sealed = t.checked(t.sized(t.rest), ({ length }) => length > 0 && length <= SEALED_BYTES_MAX)

/** `userId` is empty without logins. */
const author = t.record({ id: peerIdCodec as t.Codec<string>, userId: t.sized(t.text) })
export type Author = t.Infer<typeof author>

export const SEALED_POST = t.record({
  number: t.u32,
  tag,
  author,
  postedAtMs: t.u48,
  /** 0 unless the post has been edited. */
  editedAtMs: t.u48,
  fileIds,
  epoch: t.u16,
  /** Empty once the post has been deleted. */
  sealed: t.sized(t.rest),
})
export type SealedPost = t.Infer<typeof SEALED_POST>

/** The `before` that asks for the newest page. */
export const NEWEST = t.u32.max

export const FEED_READ = t.record({ feed, before: t.u32, limit: t.atMost(t.u8, PAGE_SIZE_MAX) })
export type FeedRead = t.Infer<typeof FEED_READ>

export const FEED_PAGE = t.extensible(
  t.record({
    count: t.u32,
    hasOlder: t.flag,
    retentionMs: t.u48,
    /** The reader, as the edge would name it in a post. */
    self: author,
    canPost: t.flag,
    canModerate: t.flag,
    /** The newest comes first. */
    posts: t.list(SEALED_POST, { count: t.u8 }),
  }),
)
export type SealedPage = t.Infer<typeof FEED_PAGE>

export const FEED_WRITE = t.union({
  post: { feed, tag, author, anchor: t.u32, ageMs: t.u48, fileIds, epoch: t.u16, sealed },
  edit: { feed, tag, number: t.u32, epoch: t.u16, sealed },
  delete: { feed, tag, number: t.u32 },
})
export type FeedWrite = t.Infer<typeof FEED_WRITE>

export const WRITE_OUTCOME = t.union({
  stored: { number: t.u32 },
  /** The post is not stored under this anchor, and never will be. */
  behind: { count: t.u32 },
  /** The keys, or the socket's user, are no longer those with which the post was encrypted. */
  stale: {},
  refused: { reason: t.oneOf('read-only', 'not-author', 'not-found', 'expired', 'no-file') },
})
export type WriteOutcome = t.Infer<typeof WRITE_OUTCOME>

/** A socket that has asked for none of this feed's posts gets only the count. */
export const FEED_NEWS = t.record({ feed, count: t.u32, post: t.optional(SEALED_POST) })
export type FeedNews = t.Infer<typeof FEED_NEWS>

// ---- posts --------------------------------------------------------------------------------------

/** A user stays the author across devices and identities. Without logins, the identity counts. */
export function isSameAuthor(one: Author, other: Author): boolean {
  return one.userId === other.userId && (one.userId !== '' || one.id === other.id)
}

export type PostName = Pick<SealedPost, 'tag' | 'author'>

/** It contains the author's peer id, so a member that copies a tag gets another id. */
export const postId = ({ tag, author }: PostName) => `${tag}.${author.id}`

/** Returns undefined unless this is a post's id. */
export const findTag = (id: string) => /^([\w-]{12})\./.exec(id)?.[1]

/** Binds a ciphertext to its post, so that nobody can pass it off as another. */
export const postUse = (feed: string, { tag, author }: PostName) =>
  `post ${JSON.stringify([feed, tag, author.id, author.userId])}` as const

/** A post that the edge has not confirmed. Devices store it in this form. */
export interface Draft {
  readonly feed: string
  readonly tag: string
  readonly body: Uint8Array
  readonly fileIds: readonly string[]
  readonly createdAtMs: number
  readonly anchor: number
}

export interface OpenedPost extends Omit<SealedPost, 'epoch' | 'sealed'> {
  /** Undefined if the post is deleted, or does not decrypt. */
  readonly body: Uint8Array | undefined
}

export type OpenedPage = Omit<SealedPage, 'posts'> & { readonly posts: readonly OpenedPost[] }

/** A body is the content, followed by the references of the files. `what` names the call. */
export function encodeBody(what: string, content: unknown, attachments: readonly unknown[] = []) {
  const body = encodeCbor([content, ...attachments], what).slice()
  if (body.length > POST_BYTES_MAX) {
    const problem = `${what}: the post has ${body.length} bytes; ${POST_BYTES_MAX} are allowed`
    throw new WaypostError('too-large', problem, { hint: 'Attach large content as a file.' })
  }

  return body
}

export type PostFields = NonNullable<ReturnType<typeof describePost>>

/** Returns what the application sees of a post, or undefined if it has no valid body. */
export function describePost<Reference>(post: OpenedPost) {
  const values = post.body ? tryDecodeCbor(post.body) : []
  const [content, ...references] = values
  const files = references.map(parseReference)

  // A post shows only the files that it owns, because no others would be deleted with it.
  if (values.length === 0 || !files.every((file, at) => file && file.id === post.fileIds[at])) {
    return undefined
  }

  const withSafeLabels = (reference: unknown, at: number) =>
    ({ ...(reference as object), name: files[at]?.name, type: files[at]?.type }) as Reference

  return {
    id: postId(post),
    number: post.number,
    author: { id: post.author.id, userId: post.author.userId || undefined },
    content,
    attachments: references.map(withSafeLabels),
    postedAt: new Date(post.postedAtMs),
    editedAt: post.editedAtMs > 0 ? new Date(post.editedAtMs) : undefined,
  }
}
