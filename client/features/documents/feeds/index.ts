// `waypost/feeds`: stored, encrypted lists of posts, for chats, comments and activity.
// protocol/features/documents/feeds/README.md describes the parts.

import {
  checkFeedName,
  checkPageSize,
  DEFAULT_PAGE_SIZE,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import {
  type CallOptions,
  checkOptions,
  getAppRoom,
  getOpenHandle,
  type Room,
  shareResource,
} from '../../../host/index.ts'
import type { SharedDocument } from '../api.ts'
import { createRoomDocument, getApplicationDocument } from '../handles.ts'
import type { Feed, FeedEvents, FeedOptions, PostOptions } from './api.ts'
import { OpenFeed } from './open-feed.ts'

export type { Feed, FeedEvents, FeedOptions, Post, PostAuthor, PostOptions } from './api.ts'

/**
 * Opens a feed of a room or a document, and returns it at once. It has the members, roles and keys
 * of that document, or of the room's, and closes with it. A room therefore needs logins or a
 * password. All of its feeds share one socket.
 *
 * A name has up to 64 letters, digits and `_.:@-`, and the edge can see it. If you open the room's
 * document with a `version` or a `doc`, pass that document instead of the room.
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
export function openFeed(parent: object, name: string, options: FeedOptions = {}): Feed {
  checkOptions('openFeed', options, ['schema', 'pageSize', 'timeoutMs', 'signal'])
  const { schema, pageSize = DEFAULT_PAGE_SIZE } = options
  checkFeedName('openFeed', name)
  checkPageSize('openFeed: pageSize', pageSize)
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw new TypeError('openFeed: schema must be a Standard Schema, as from Zod or Valibot')
  }

  const isRoom = !('doc' in Object(parent)) && getAppRoom(parent as Room, 'openFeed') !== undefined
  const document = isRoom
    ? createRoomDocument(parent as Room, {}, { isForFeed: true })
    : (parent as SharedDocument)
  const source = getApplicationDocument(document, 'openFeed')

  // Each handle has its own schema and its own pages, so they share only the document.
  const handle = shareResource<FeedEvents, never>(source.waypost, {
    key: Symbol('feed'),
    title: `the feed '${name}'`,
    events: ['change', 'refused'],
  })
  const feed = new OpenFeed(source, handle.resource, { name, schema, pageSize })
  const documentHandle = getOpenHandle(document, 'openFeed')

  handle.resource.onEnd = () => feed.close(() => isRoom && documentHandle.close())

  // The feed reports the errors of a document that the application never sees.
  if (isRoom) {
    document.on('state', () => {})
  }

  documentHandle.follow(handle.signal, ({ state, error }) =>
    state === 'closed' ? void handle.close(error) : feed.showState(),
  )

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
