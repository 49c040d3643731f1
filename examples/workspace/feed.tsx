// A feed of messages and its unread count, for the team chat and for direct messages.
import { type ReactNode, useEffect, useState } from 'react'
import type { SharedDocument } from 'waypost/documents'
import type { Post } from 'waypost/feeds'
import { useContent, useFeed, useListener, usePrivateDocument } from 'waypost/react'
import { Avatar, Empty, Icon, Problem, timeOf } from './components.tsx'
import { Composer, Photo } from './posts.tsx'
import { person } from './team.ts'

export const FEED = 'messages'

type Parent = SharedDocument | undefined

interface Props {
  parent: Parent
  label: string
  empty: string
  /** Lets everyone's cursor point at the messages. */
  hasCursors?: boolean
  onTyping?(isTyping: boolean): void
  children?: ReactNode
}

export function Messages({ parent, label, empty, hasCursors, onTyping, children }: Props) {
  const feed = useFeed(parent, FEED)
  const isLoading = feed === undefined || feed.state === 'loading'
  const [error, setError] = useState<Error>()
  useListener(feed, 'refused', (_, refusal) => setError(refusal))

  // We do not wait for these calls, because a post stays pending for as long as we are offline.
  const watch = (call: Promise<unknown> | undefined) => {
    setError(undefined)
    call?.catch(setError)
  }

  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll the log */}
      <div className="log" role="log" aria-label="Messages" tabIndex={0}>
        <Empty icon="chat">{isLoading ? 'Loading…' : empty}</Empty>
        <ul className="stack">
          {feed?.posts.map((post) => (
            <li key={post.id} className="post row" data-anchor={hasCursors ? post.id : undefined}>
              <Message post={post} onDelete={() => watch(feed.delete(post.id))} />
            </li>
          ))}
        </ul>
        {feed?.hasOlder && (
          <button type="button" className="older" onClick={() => watch(feed.loadOlder())}>
            Show older messages
          </button>
        )}
      </div>
      {children}
      <Problem error={error ?? (feed?.state === 'offline' ? undefined : feed?.error)} />
      <Composer
        label={label}
        disabled={!feed?.canPost}
        onSend={(text, photo) => watch(feed?.post(text, { files: photo ? [photo] : [] }))}
        onTyping={onTyping}
      />
    </>
  )
}

function Message({ post, onDelete }: { post: Post; onDelete(): void }) {
  const { author, content, attachments, postedAt, isOwn, isPending } = post

  return (
    <>
      <Avatar userId={author.userId} />
      <div className="grow">
        <b>{person(author.userId).name}</b>{' '}
        <small>{isPending ? 'Not sent yet' : timeOf(postedAt)}</small>
        {/* A colleague's client can post any value. */}
        <p>{typeof content === 'string' && content}</p>
        {attachments.map((photo) => (
          <Photo key={photo.id} photo={photo} />
        ))}
      </div>
      {isOwn && !isPending && (
        <button type="button" className="quiet" aria-label="Delete message" onClick={onDelete}>
          <Icon name="close" />
        </button>
      )}
    </>
  )
}

interface UnreadProps {
  /** It is needed only while the feed is open. */
  parent: Parent
  id: string
  /** The number of the feed's newest post. */
  count: number
  isOpen: boolean
}

/**
 * Shows the number of unread messages without downloading them. A private document has the count
 * that the user has last seen under `id`. We save it when they leave the feed or the page.
 */
export function Unread({ parent, id, count, isOpen }: UnreadProps) {
  const seen = usePrivateDocument('seen', { listed: false, suspend: false })
  const counts = seen?.state === 'loading' ? undefined : seen?.doc.getMap<number>('counts')
  const seenCount = useContent(seen, () => counts?.get(id)) ?? 0

  // During an outage, the page that `Messages` shows can be older than the count.
  const shown = useFeed(parent, isOpen ? FEED : undefined)

  useEffect(() => {
    if (shown === undefined || counts === undefined) {
      return
    }

    const markRead = () => {
      if (seen?.state !== 'closed' && shown.count > (counts.get(id) ?? 0)) {
        counts.set(id, shown.count)
      }
    }

    document.addEventListener('visibilitychange', markRead)
    return () => {
      document.removeEventListener('visibilitychange', markRead)
      markRead()
    }
  }, [shown, seen, counts, id])

  const unread = counts && !isOpen ? count - seenCount : 0
  return unread > 0 && <span className="badge">{unread} new</span>
}
