// The calls with which the application's server reads and writes the feeds of rooms.

import { inertType, safeFileName } from '../../../protocol/core/base/file-labels.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import type { Attachment } from '../attachments/index.ts'
import type { Post } from '../documents/feeds/index.ts'
import { checkRoomName } from './member-calls.ts'
import type { Transport } from './transport.ts'

/** A post as your server reads it. Its content comes from a member, so validate it. */
export interface BackendPost extends Omit<Post, 'isOwn' | 'isPending'> {
  readonly number: number
}

/** The calls of a `Backend` that concern the feeds of rooms without a password. */
export interface FeedCalls {
  /**
   * Adds a post whose author is `SERVER_USER_ID`, and resolves once the edge has stored it.
   *
   * @throws {WaypostError} `too-large` above 16 KiB. After a `timeout`, it may have been stored.
   * @example
   * await backend.post('team', 'general', { text: 'The build is green' })
   */
  post(room: string, feed: string, content: unknown): Promise<{ id: string; number: number }>
  /**
   * Resolves to the newest posts, oldest first, and the feed's `count`. A page covers up to `limit`
   * positions (default: 50, at most 200), and leaves out deleted posts. Pass the result's `before`
   * to get the previous page. It is undefined if there is none.
   *
   * @example
   * const { posts } = await backend.readPosts('team', 'general', { limit: 10 })
   */
  readPosts(
    room: string,
    feed: string,
    options?: { readonly before?: number | undefined; readonly limit?: number },
  ): Promise<{ posts: BackendPost[]; count: number; before: number | undefined }>
  /**
   * Deletes anyone's post, with its files.
   *
   * @throws {WaypostError} `not-found` if the feed has no such post.
   * @example
   * await backend.deletePost('team', 'general', await backend.post('team', 'general', 'Oops'))
   */
  deletePost(room: string, feed: string, post: Pick<BackendPost, 'id' | 'number'>): Promise<void>
}

export function feedCalls(transport: Transport): FeedCalls {
  return {
    async post(room, feed, content) {
      checkRoomName(room)
      return transport.runJob('post', { room, feed, content })
    },

    async readPosts(room, feed, options) {
      checkRoomName(room)
      const page = await transport.runJob('readPosts', { room, feed, options: options ?? {} })
      const posts = page.posts.map((post) => {
        const [content, ...references] = decodeCbor(post.content)
        const attachments = (references as Attachment[]).map((file) => ({
          ...file,
          name: safeFileName(file.name),
          type: inertType(file.type),
        }))

        return { ...post, content, attachments }
      })

      return { ...page, posts }
    },

    async deletePost(room, feed, post) {
      checkRoomName(room)
      await transport.runJob('deletePost', { room, feed, id: post?.id, number: post?.number })
    },
  }
}
