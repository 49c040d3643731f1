// The public types of `waypost/feeds`.

import type { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type {
  CallOptions,
  Handle,
  HandleEvents,
  HandleOptions,
  On,
  Schema,
} from '../../../host/index.ts'
import type { Attachment } from '../../attachments/index.ts'

/** The options of `openFeed()`. */
export interface FeedOptions<Content = unknown> extends HandleOptions {
  /**
   * Gives the content its type. Posts that do not match it are left out of `posts`, and `post()`
   * and `edit()` reject such content with a `TypeError`.
   */
  readonly schema?: Schema<Content>
  /**
   * How many posts to load at first, and with each `loadOlder()`, up to 200. With 0, the feed
   * follows only its `count`, which is enough for an unread badge. Default: 50.
   */
  readonly pageSize?: number
}

/** Who has made a post, as the edge has authenticated them. */
export interface PostAuthor {
  /** The peer id. */
  readonly id: string
  /** Undefined without logins. Your server's posts have `SERVER_USER_ID`. */
  readonly userId: string | undefined
}

/** One post of a feed. The object is replaced whenever the post changes. */
export interface Post<Content = unknown> {
  /** It stays the same when a pending post is stored, so it is suitable as a React key. */
  readonly id: string
  /** The position in the feed, counted from 1. It is undefined while the post is pending. */
  readonly number: number | undefined
  readonly author: PostAuthor
  readonly content: Content
  /** The post's files, for `attachments.download()`. */
  readonly attachments: readonly Attachment[]
  /** When the edge stored the post. While it is pending, this is the device's time. */
  readonly postedAt: Date
  readonly editedAt: Date | undefined
  /** True if this user has made it, on any device. Without logins, the identity counts. */
  readonly isOwn: boolean
  /** True until the edge has stored it. */
  readonly isPending: boolean
}

/** The options of `feed.post()`. */
export interface PostOptions extends CallOptions {
  /**
   * Up to ten files of up to 64 MiB, which are deleted with the post. The post appears as soon as
   * this device has encrypted them. Your later posts in this room or document wait for their upload.
   */
  readonly files?: readonly Blob[]
}

/** The events of a feed. */
export interface FeedEvents<Content = unknown> extends HandleEvents {
  /** `posts`, `count`, `hasOlder`, `canPost` or `canModerate` changed. */
  change(): void
  /**
   * A pending post was given up, perhaps after a reload, because the edge has refused it or the
   * user has lost access. In the second case, the feed closes afterwards.
   */
  refused(post: Post<Content>, error: WaypostError): void
}

/** A stored, encrypted, ordered list of posts, as returned by `openFeed()`. */
export interface Feed<Content = unknown> extends Handle {
  readonly name: string
  /** Resolves once the feed has its newest page, from this device or else from the edge. */
  readonly ready: Promise<Feed<Content>>
  /**
   * The loaded posts, oldest first, followed by your pending ones. Deleted posts are left out. The
   * array is replaced whenever it changes. Its oldest posts leave it after a long outage, or once
   * it has 2,000, and `loadOlder()` brings them back.
   */
  readonly posts: readonly Post<Content>[]
  /**
   * The `number` of the newest post, even if that has been deleted. Save it when the user reads the
   * feed, and subtract it later to get an unread count.
   */
  readonly count: number
  /** True if `loadOlder()` may find more posts. */
  readonly hasOlder: boolean
  /** False for a reader, and until the role is known. */
  readonly canPost: boolean
  /** True for an admin of a private document, and for a user whose token `moderates` the room. */
  readonly canModerate: boolean
  /**
   * Adds a post, which takes the same values as a message. It appears in `posts` as pending, and
   * the call resolves once the edge has stored it. By default, it waits through any outage.
   *
   * A pending post stays pending after `timeout`, `aborted` or `closed`, so do not post it again.
   * With a persistent identity it also survives a reload. It is sent even if its feed stays closed,
   * once the page has opened any feed.
   *
   * @throws {WaypostError} `too-large` above 16 KiB, `read-only` for a reader, or `rejected` if the
   * edge refuses a file, for example because it exceeds the allowance.
   * @example
   * await feed.post({ text: 'Hello' })
   */
  post(content: Content, options?: PostOptions): Promise<{ id: string; number: number }>
  /**
   * Replaces the content of one of your own posts in `posts`. This needs the edge.
   *
   * @throws {WaypostError} `not-allowed` unless this identity has made the post, `not-found` if it is
   * deleted, pending or not loaded, or `timeout` without the edge.
   * @example
   * const { id } = await feed.post({ text: 'Helo' })
   * await feed.edit(id, { text: 'Hello' })
   */
  edit(id: string, content: Content, options?: CallOptions): Promise<void>
  /**
   * Deletes one of your own posts in `posts`, or anyone's if you moderate. This needs the edge.
   *
   * @throws {WaypostError} `not-allowed` for another's post, `not-found` if it is pending or not
   * loaded, or `timeout` without the edge.
   * @example
   * const { id } = await feed.post({ text: 'Oops' })
   * await feed.delete(id)
   */
  delete(id: string, options?: CallOptions): Promise<void>
  /**
   * Adds the previous page to the start of `posts`.
   *
   * @throws {WaypostError} `timeout` without the edge.
   * @example
   * if (feed.hasOlder) await feed.loadOlder()
   */
  loadOlder(options?: CallOptions): Promise<void>
  /** Adds a listener, and returns a function that removes it. */
  readonly on: On<FeedEvents<Content>>
}
