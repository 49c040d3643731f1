// The team chat of docs/guides/feeds.md without its React components, for the page in cost.ts. It
// keeps the same handles open, and saves what has been read at the same moments.

import { openFeed } from '../../client/features/documents/feeds/index.ts'
import {
  type ListedDocument,
  openPrivateDocument,
  watchDocuments,
} from '../../client/features/documents/index.ts'
import type { Waypost } from '../../client/index.ts'

const CHANNELS = 8

export async function openTeamChat(waypost: Waypost, text: string) {
  const room = waypost.room('team')
  const seen = await openPrivateDocument(waypost, 'seen', { listed: false }).ready
  const counts = seen.doc.getMap<number>('counts')

  const channels = Array.from({ length: CHANNELS }, (_, at) => {
    const name = `channel-${at}`
    return { id: name, badge: openFeed(room, name, { pageSize: 0 }) }
  })

  // A conversation is open only while it is selected. The list has its unread count.
  const conversations = new Map<string, ListedDocument>()
  watchDocuments(waypost, (documents) => {
    for (const listed of documents.filter(({ name }) => name?.startsWith('dm/'))) {
      conversations.set(listed.url, listed)
    }
  })

  const listIds = () => [...channels.map(({ id }) => id), ...conversations.keys()]

  async function select(id: string) {
    const shared = conversations.has(id) ? openPrivateDocument(waypost, id) : undefined
    const feed = await (shared ? openFeed(shared, 'messages') : openFeed(room, id)).ready
    return { id, feed, close: () => (shared ?? feed).close() }
  }

  let selected = await select('channel-0')

  function markRead() {
    if (selected.feed.count > (counts.get(selected.id) ?? 0)) {
      counts.set(selected.id, selected.feed.count)
    }
  }

  /** The list knows only of other users' posts, so the user's own show in what has been read. */
  function readCount(id: string): number {
    const badge = channels.find((channel) => channel.id === id)?.badge.count
    const shown = id === selected.id ? selected.feed.count : 0
    const listed = conversations.get(id)?.newestPost?.number ?? 0

    return badge ?? Math.max(listed, shown, counts.get(id) ?? 0)
  }

  document.addEventListener('visibilitychange', markRead)

  return {
    async startConversation(userId: string) {
      const shared = openPrivateDocument(waypost, `dm/${userId}`)
      await shared.members.add({ userId }, 'write')
      shared.doc.getMap('setup').set('shared', true)
      await shared.close()
    },
    /** Opens the next channel or conversation. */
    async moveOn() {
      markRead()
      await selected.close()

      const ids = listIds()
      selected = await select(ids[(ids.indexOf(selected.id) + 1) % ids.length]!)
    },
    /** Resolves to the id of the channel, and the number of the post there. */
    post: async () => [selected.id, (await selected.feed.post({ text })).number] as const,
    readCounts: () => listIds().map((id) => [id, readCount(id)] as const),
  }
}
