// `waypost/feeds`: stored, encrypted lists of posts, for chats, comments and activity.
// protocol/features/documents/feeds/README.md describes the parts.

import { hasLostAccess } from '../../../../protocol/features/documents/feeds/lost-access.ts'
import {
  checkFeedName,
  checkPageSize,
  DEFAULT_PAGE_SIZE,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import {
  type CallOptions,
  checkOptions,
  getOpenHandle,
  type Room,
  shareResource,
} from '../../../host/index.ts'
import type { SharedDocument } from '../api.ts'
import { reportUncaught } from '../vault/local-vault.ts'
import { sourcesByHandle } from '../vault/vault-source.ts'
import type { Feed, FeedEvents, FeedOptions, PostOptions } from './api.ts'
import { OpenFeed } from './open-feed.ts'
import { openRoomVault } from './room-vault.ts'

export type { Feed, FeedEvents, FeedOptions, Post, PostAuthor, PostOptions } from './api.ts'

/**
 * Opens a feed of a room or a document, and returns it at once. It has the members, roles and keys
 * of that document, or of the room's, and closes with it. A room therefore needs logins or a
 * password. All of its feeds share one socket, and do not load its document. If the page has that
 * open anyway, pass it, so that the feeds use its socket.
 *
 * A name has up to 64 letters, digits and `_.:@-`, and the edge can see it.
 *
 * @example
 * const general = openFeed<string>(waypost.room('team'), 'general')
 * general.on('change', () => console.log(general.posts.map(({ content }) => content)))
 * await general.post('Hello')
 */
export function openFeed<Content = unknown>(
  roomOrDocument: Room<object> | SharedDocument,
  name: string,
  options?: FeedOptions<Content>,
): Feed<Content>
export function openFeed(roomOrDocument: object, name: string, options: FeedOptions = {}): Feed {
  checkOptions('openFeed', options, ['schema', 'pageSize', 'timeoutMs', 'signal'])
  const { schema, pageSize = DEFAULT_PAGE_SIZE } = options
  checkFeedName('openFeed', name)
  checkPageSize('openFeed: pageSize', pageSize)
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw new TypeError('openFeed: schema must be a Standard Schema, as from Zod or Valibot')
  }

  const documentSource = sourcesByHandle.get(roomOrDocument)
  const { source, parent } = documentSource
    ? { source: documentSource, parent: getOpenHandle(roomOrDocument, 'openFeed') }
    : openRoomVault(roomOrDocument as Room)

  // Each handle has its own schema and its own pages, so they share only the vault.
  const handle = shareResource<FeedEvents, never>(source.waypost, {
    key: Symbol('feed'),
    title: `the feed '${name}'`,
    events: ['change', 'refused'],
  })
  const feed = new OpenFeed(source, handle.resource, { name, schema, pageSize })

  // The application closes its document, whereas a room's vault is there only for the feeds.
  handle.resource.onEnd = () => feed.close(() => (documentSource ? undefined : parent.close()))

  parent.follow(handle.signal, ({ state, error }) => {
    if (state !== 'closed') {
      feed.showState()
    } else if (hasLostAccess(error)) {
      void feed
        .refusePending(error)
        .catch(reportUncaught)
        .then(() => handle.close(error))
    } else {
      void handle.close(error)
    }
  })

  const calls = {
    post: (content: unknown, limits?: PostOptions) =>
      handle.guard('post', limits, (guarded) => feed.post(content, guarded)),
    edit: (id: string, content: unknown, limits?: CallOptions) =>
      handle.guard('edit', limits, (guarded) => feed.edit(id, content, guarded)),
    delete: (id: string, limits?: CallOptions) =>
      handle.guard('delete', limits, (guarded) => feed.delete(id, guarded)),
    loadOlder: (limits?: CallOptions) =>
      handle.guard('loadOlder', limits, (guarded) => feed.loadOlder(guarded)),
  }

  return handle.expose(Object.assign(feed.shown, { name }, calls), options)
}
