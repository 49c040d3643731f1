// The hook for feeds.

import { useContext } from 'react'
import { loadCode, type Room } from '../../host/index.ts'
import type { Feed, FeedOptions } from '../documents/feeds/index.ts'
import type { SharedDocument } from '../documents/index.ts'
import { ClientContext } from './provider.ts'
import { useFeatureHandle } from './use-handle.ts'
import { useValue } from './values.ts'

/**
 * Opens a feed of a room or a document while the component is mounted, and re-renders when its
 * posts, its count or its state change. It is undefined while the code for feeds downloads, and
 * while an argument is missing. A refusal shows in its `error`.
 *
 * Components that pass the same name and `pageSize` share the feed, so give them the same `schema`.
 *
 * @example
 * const general = useFeed<string>(useRoom('team'), 'general')
 * return general?.posts.map(({ id, content }) => <p key={id}>{content}</p>)
 */
export function useFeed<Content = unknown>(
  roomOrDocument: Room<object> | SharedDocument | undefined,
  name: string | null | undefined,
  options?: Omit<FeedOptions<Content>, 'signal'>,
): Feed<Content> | undefined {
  const waypost = useContext(ClientContext)
  const request = roomOrDocument && {
    parent: roomOrDocument,
    key: JSON.stringify(['feed', name, options?.pageSize]),
    waypost,
    async open() {
      const { openFeed } = await loadCode(() => import('../documents/feeds/index.ts'))
      return openFeed(roomOrDocument, name as string, options)
    },
  }

  const feed = useFeatureHandle(name === undefined || name === null ? undefined : request)
  useValue(feed, 'change', ({ posts, count, hasOlder, canPost, canModerate }) => [
    posts,
    count,
    hasOlder,
    canPost,
    canModerate,
  ])

  return feed
}
