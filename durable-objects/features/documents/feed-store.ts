// The rows of a document's feeds, and the rules for changing them
// (protocol/features/documents/feeds/README.md). A post is one row, and a feed has no other: its
// count is the number of its newest row. log-server.ts has checked that the caller is a member.

import { decode, encode } from '../../../protocol/core/base/formats/codec.ts'
import { DAY_MS, NEVER, NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Cost } from '../../../protocol/core/edge/allowance/account.ts'
import { PEER_ID_BYTES, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  ANCHOR_REACH,
  type Author,
  type FeedRead,
  type FeedWrite,
  isSameAuthor,
  NEWEST,
  SEALED_POST,
  type SealedPost,
  type WriteOutcome,
} from '../../../protocol/features/documents/feeds/posts.ts'
import { CHUNK_BYTES } from '../../../protocol/features/documents/limits.ts'
import type { AttachmentList } from './attachment-list.ts'
import { WRITES_PER_ROW } from './log-store.ts'

const PREFIX = 'post/'
/** No post is older than this time. It is `NEVER` once all have expired, and absent before any. */
const OLDEST_KEY = 'oldestPostAtMs'
/** One alarm looks at this many rows, so that a long history does not hold up the sockets. */
const SWEEP_ROWS = 1_000

const DELETED = { sealed: NO_BYTES, fileIds: [] }
/** What remains of a feed's newest post after its expiry, so that the count does not start over. */
const EXPIRED = {
  ...DELETED,
  author: { id: peerIdText(new Uint8Array(PEER_ID_BYTES)), userId: '' },
  postedAtMs: 0,
  editedAtMs: 0,
}

const postKey = (feed: string, number: number) =>
  `${PREFIX}${feed}/${String(number).padStart(10, '0')}`

export interface FeedWriter {
  readonly self: Author
  readonly canPost: boolean
  readonly canModerate: boolean
  readonly epoch: number
  /** Charges the cost, runs `save` in a transaction, and tells the members. */
  commit(post: SealedPost, cost: Cost, save: () => void): void
}

export class FeedStore {
  readonly #rows: SyncKvStorage
  readonly #files: AttachmentList
  /** 0 keeps posts for ever. */
  readonly #retentionMs: number
  /** How far the current sweep has come. After a restart it begins again, which is harmless. */
  #sweep: { afterKey: string; oldestAtMs: number } | undefined

  constructor(rows: SyncKvStorage, files: AttachmentList, retentionMs: number) {
    this.#rows = rows
    this.#files = files
    this.#retentionMs = retentionMs
  }

  get isEmpty(): boolean {
    return this.#rows.get(OLDEST_KEY) === undefined
  }

  count(feed: string): number {
    const [newest] = this.#list(feed, 0, NEWEST, 1)
    return newest?.number ?? 0
  }

  read({ feed, before, limit }: FeedRead) {
    const posts: SealedPost[] = []
    let bytes = 0
    let hasOlder = false

    for (const post of this.#list(feed, 0, before, limit + 1)) {
      if (this.#hasExpired(post) || posts.length === limit || bytes >= CHUNK_BYTES) {
        hasOlder = !this.#hasExpired(post)
        break
      }

      posts.push(post)
      bytes += post.sealed.length
    }

    return { posts, hasOlder, count: this.count(feed), retentionMs: this.#retentionMs }
  }

  write(request: FeedWrite, writer: FeedWriter): WriteOutcome {
    return request.kind === 'post' ? this.#add(request, writer) : this.#change(request, writer)
  }

  #add(request: FeedWrite & { kind: 'post' }, writer: FeedWriter): WriteOutcome {
    const { feed, tag, author, anchor, fileIds } = request
    const { self, epoch } = writer

    // A deleted post keeps its tag, so a repeat cannot bring it back.
    for (const earlier of this.#list(feed, anchor + 1, anchor + ANCHOR_REACH + 1, ANCHOR_REACH)) {
      if (earlier.tag === tag && isSameAuthor(earlier.author, self)) {
        return { kind: 'stored', number: earlier.number }
      }
    }

    // This comes second, so that a former writer's stored post is not reported as refused.
    if (!writer.canPost) {
      return { kind: 'refused', reason: 'read-only' }
    }

    // We may have stored this post, and have erased it since.
    if (this.#retentionMs > 0 && request.ageMs >= this.#retentionMs) {
      return { kind: 'refused', reason: 'expired' }
    }

    const count = this.count(feed)
    if (count < anchor || count >= anchor + ANCHOR_REACH) {
      return { kind: 'behind', count }
    }

    if (request.epoch !== epoch || author.id !== self.id || author.userId !== self.userId) {
      return { kind: 'stale' }
    }

    if (!fileIds.every((id) => this.#files.mayClaim(id, self.id))) {
      return { kind: 'refused', reason: 'no-file' }
    }

    const post = { ...request, number: count + 1, postedAtMs: Date.now(), editedAtMs: 0 }

    // A file has one row for its claim, and later one for its release.
    return this.#store(feed, post, writer, WRITES_PER_ROW * (1 + 2 * fileIds.length), () => {
      this.#files.claim(fileIds)
      if (this.#sweep !== undefined) {
        this.#sweep.oldestAtMs = Math.min(this.#sweep.oldestAtMs, post.postedAtMs)
      }
      if (this.#oldestAtMs === NEVER) {
        this.#rows.put(OLDEST_KEY, post.postedAtMs)
      }
    })
  }

  #change(request: Exclude<FeedWrite, { kind: 'post' }>, writer: FeedWriter): WriteOutcome {
    const { kind, feed, number, tag } = request
    if (!writer.canPost) {
      return { kind: 'refused', reason: 'read-only' }
    }

    // After a restore from a backup, the number may belong to another post.
    const [post] = this.#list(feed, number, number + 1, 1)
    if (post?.tag !== tag || this.#hasExpired(post)) {
      return { kind: 'refused', reason: 'not-found' }
    }

    // A post keeps its author's peer id, which others may have verified, so no other key may edit it.
    const isOwn = isSameAuthor(post.author, writer.self)
    const hasSameKey = post.author.id === writer.self.id
    const isAllowed = kind === 'edit' ? isOwn && hasSameKey : isOwn || writer.canModerate
    if (!isAllowed) {
      return { kind: 'refused', reason: 'not-author' }
    }

    if (post.sealed.length === 0) {
      return kind === 'delete'
        ? { kind: 'stored', number }
        : { kind: 'refused', reason: 'not-found' }
    }

    if (request.kind === 'delete') {
      const releaseFiles = () => this.#files.release(post.fileIds)
      return this.#store(feed, { ...post, ...DELETED }, writer, 1, releaseFiles)
    }

    const { epoch, sealed } = request
    const edited = { ...post, epoch, sealed, editedAtMs: Date.now() }
    return epoch === writer.epoch ? this.#store(feed, edited, writer, 1) : { kind: 'stale' }
  }

  #store(feed: string, post: SealedPost, writer: FeedWriter, rows: number, saveMore?: () => void) {
    const key = postKey(feed, post.number)
    const row = encode(SEALED_POST, post).slice()
    const bytes = post.sealed.length > 0 ? key.length + row.length : 0

    writer.commit(post, { rows, bytes }, () => {
      this.#rows.put(key, row)
      saveMore?.()
    })

    return { kind: 'stored', number: post.number } as const
  }

  /** Yields the newest first, and reads only the rows that the caller takes. */
  *#list(feed: string, from: number, before: number, limit: number): Generator<SealedPost> {
    const range = { start: postKey(feed, from), end: postKey(feed, before), reverse: true, limit }
    for (const [, row] of this.#rows.list<Uint8Array>(range)) {
      yield decode(SEALED_POST, row)
    }
  }

  // ---- expiry and erasure -----------------------------------------------------------------------

  get #oldestAtMs(): number {
    return this.#rows.get<number>(OLDEST_KEY) ?? NEVER
  }

  #hasExpired({ postedAtMs }: SealedPost): boolean {
    return postedAtMs <= (this.#retentionMs > 0 ? Date.now() - this.#retentionMs : 0)
  }

  /** Expired posts are hidden at once. We erase them up to a day later, many with one alarm. */
  get sweepAtMs(): number {
    const retentionMs = this.#retentionMs
    return retentionMs > 0 ? this.#oldestAtMs + retentionMs + Math.min(retentionMs, DAY_MS) : NEVER
  }

  /** Erases some expired posts. Call it for as long as `sweepAtMs` has passed. */
  sweepBatch(): void {
    this.#sweep ??= { afterKey: PREFIX, oldestAtMs: NEVER }
    const sweep = this.#sweep

    for (let step = 0; step < SWEEP_ROWS; step++) {
      const range = { prefix: PREFIX, startAfter: sweep.afterKey, limit: 1 }
      const [next] = this.#rows.list<Uint8Array>(range)
      if (next === undefined) {
        this.#rows.put(OLDEST_KEY, sweep.oldestAtMs)
        this.#sweep = undefined
        return
      }

      const [key, row] = next
      const [, feed = ''] = key.split('/')
      const post = decode(SEALED_POST, row)

      if (this.#hasExpired(post)) {
        this.#eraseExpired(feed, post)
        sweep.afterKey = key
      } else {
        sweep.oldestAtMs = Math.min(sweep.oldestAtMs, post.postedAtMs)
        sweep.afterKey = postKey(feed, NEWEST)
      }
    }
  }

  #eraseExpired(feed: string, post: SealedPost): void {
    const key = postKey(feed, post.number)
    this.#files.release(post.fileIds)

    if (post.number < this.count(feed)) {
      this.#rows.delete(key)
    } else if (post.postedAtMs !== EXPIRED.postedAtMs) {
      this.#rows.put(key, encode(SEALED_POST, { ...post, ...EXPIRED }).slice())
    }
  }

  /** Erases some posts of a deleted document. Call it until the store is empty. */
  eraseBatch(): void {
    const keys = Array.from(this.#rows.list({ prefix: PREFIX, limit: SWEEP_ROWS }), ([key]) => key)
    for (const key of keys.length < SWEEP_ROWS ? [...keys, OLDEST_KEY] : keys) {
      this.#rows.delete(key)
    }
  }
}
