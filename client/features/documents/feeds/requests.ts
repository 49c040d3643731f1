// The requests of feeds on one connection to a vault, with their encryption. The backend uses
// them too. Each throws a `SyncFailure` without a problem if it should simply be repeated.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { decode, encode } from '../../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import {
  type Author,
  DEFAULT_PAGE_SIZE,
  type Draft,
  FEED_PAGE,
  FEED_READ,
  FEED_WRITE,
  type FeedRead,
  type FeedWrite,
  isSameAuthor,
  NEWEST,
  type OpenedPage,
  type OpenedPost,
  type PostName,
  postUse,
  type SealedPost,
  TAG_BYTES,
  WRITE_OUTCOME,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import {
  documentFrame,
  FEED_PAGES_IN_FLIGHT,
} from '../../../../protocol/features/documents/frames.ts'
import { problemError, SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import { wallClockMs } from '../../../host/index.ts'
import type { LogConnection } from '../vault/connection.ts'
import type { Membership } from '../vault/membership.ts'

const REFUSALS = {
  'read-only': ['read-only', 'this user may only read the feed', 'Check `feed.canPost` first.'],
  'not-author': [
    'not-allowed',
    'only the identity that made a post can edit it, and only its author or a moderator can delete it',
    'Check `post.isOwn` and `feed.canModerate` first.',
  ],
  'not-found': [
    'not-found',
    'the post is deleted, still pending, or not loaded',
    'Name a post that you have read from the feed.',
  ],
  expired: ['rejected', 'the post has waited for longer than posts are kept', 'Post it again.'],
  'given-up': ['rejected', 'the post was given up elsewhere on this device', 'Post it again.'],
  'no-file': ['rejected', "the edge does not have one of the post's files", 'Post it again.'],
} as const

export function refusalError(reason: keyof typeof REFUSALS): WaypostError {
  const [code, problem, hint] = REFUSALS[reason]
  return new WaypostError(code, problem, { hint })
}

export function createDraft(fields: Omit<Draft, 'tag' | 'createdAtMs'>): Draft {
  const tag = toBase64url(crypto.getRandomValues(new Uint8Array(TAG_BYTES)))
  return { ...fields, tag, createdAtMs: wallClockMs() }
}

/** Returns the request with which a feed begins to read. */
export function newestPageFrame(feed: string, pageSize: number): Uint8Array {
  return documentFrame('readFeed', 0, encode(FEED_READ, { feed, before: NEWEST, limit: pageSize }))
}

export class FeedRequests {
  readonly connection: LogConnection
  readonly #members: Membership
  /** A member forgets its keys while it fetches newer ones, but our pages must still decrypt. */
  readonly epochs: Membership['epochs']
  readonly #lanes = Array.from({ length: FEED_PAGES_IN_FLIGHT }, () => new SerialQueue())
  #self: Author | undefined

  constructor(connection: LogConnection, members: Membership) {
    this.connection = connection
    this.#members = members
    this.epochs = members.epochs
  }

  async read(request: FeedRead): Promise<OpenedPage> {
    const kind = request.limit > 0 ? 'readFeed' : 'countFeed'
    const send = () => this.#request(kind, encode(FEED_READ, request))
    const shortestLane = this.#lanes.reduce((a, b) => (b.size < a.size ? b : a))
    const page = decode(FEED_PAGE, await (request.limit > 0 ? shortestLane.run(send) : send()))
    this.#self = page.self

    const posts = await Promise.all(page.posts.map((post) => this.open(request.feed, post)))
    return { ...page, posts }
  }

  async open(feed: string, { epoch, sealed, ...post }: SealedPost): Promise<OpenedPost> {
    // The edge takes no post of a future epoch, so our next keys are on their way.
    if (epoch >= this.epochs.length) {
      throw new SyncFailure()
    }

    return { ...post, body: await this.epochs[epoch]?.open(postUse(feed, post), sealed) }
  }

  async post(draft: Draft) {
    const { feed, tag, body, createdAtMs } = draft
    const author = this.#self ?? (await this.read({ feed, before: NEWEST, limit: 0 })).self
    const content = await this.#seal(feed, { tag, author }, body)
    const ageMs = Math.max(0, Math.floor(wallClockMs() - createdAtMs))

    return this.#write({ kind: 'post', ...draft, ...content, author, ageMs })
  }

  /**
   * Resolves to the number under which our post is stored, if it is. It follows its anchor, unless
   * the edge has been restored since, so we also search all that is not older than the post.
   */
  async find({ feed, tag, anchor, createdAtMs }: Draft): Promise<number | undefined> {
    let page = await this.read({ feed, before: NEWEST, limit: DEFAULT_PAGE_SIZE })
    const earliestAtMs = (page.posts[0]?.postedAtMs ?? 0) - (wallClockMs() - createdAtMs)

    for (;;) {
      const { posts, hasOlder, self } = page
      const found = posts.find((post) => post.tag === tag && isSameAuthor(post.author, self))
      const oldest = hasOlder ? posts.at(-1) : undefined
      if (found || !oldest || (oldest.number <= anchor && oldest.postedAtMs < earliestAtMs)) {
        return found?.number
      }

      page = await this.read({ feed, before: oldest.number, limit: DEFAULT_PAGE_SIZE })
    }
  }

  async edit(feed: string, post: OpenedPost, body: Uint8Array): Promise<void> {
    await this.#write({ kind: 'edit', feed, ...post, ...(await this.#seal(feed, post, body)) })
  }

  async delete(feed: string, { number, tag }: Pick<OpenedPost, 'number' | 'tag'>): Promise<void> {
    await this.#write({ kind: 'delete', feed, number, tag })
  }

  async #seal(feed: string, post: PostName, body: Uint8Array) {
    // An admin that has replaced its identity must not use keys that a thief may have.
    const { keys, acl, mustRotate } = this.#members
    if (keys === undefined || mustRotate) {
      throw new SyncFailure()
    }

    return { epoch: acl.epoch, sealed: await keys.seal(postUse(feed, post), body) }
  }

  async #write(write: FeedWrite) {
    const answer = await this.#request('writeFeed', encode(FEED_WRITE, write))
    const outcome = decode(WRITE_OUTCOME, answer)

    if (outcome.kind === 'refused') {
      throw refusalError(outcome.reason)
    }
    if (outcome.kind === 'stale') {
      this.#self = undefined
      throw new SyncFailure()
    }

    return outcome
  }

  async #request(
    kind: 'readFeed' | 'countFeed' | 'writeFeed',
    request: Uint8Array,
  ): Promise<Uint8Array> {
    const frame = documentFrame(kind, 0, request)
    const { result, payload } = await this.connection.request(frame, kind === 'readFeed')

    switch (result) {
      case 'ok':
        return payload
      case 'quota':
        throw problemError('quota')
      default:
        throw new SyncFailure()
    }
  }
}
