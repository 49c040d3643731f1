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

  const openChannel = (parent: Parameters<typeof openFeed>[0], name: string, id = name) => {
    return { parent, name, id, badge: openFeed(parent, name, { pageSize: 0 }) }
  }

  // The conversations follow the room's channels in this list.
  const channels = Array.from({ length: CHANNELS }, (_, at) => openChannel(room, `channel-${at}`))
  const isNewConversation = ({ name, url }: ListedDocument) =>
    name?.startsWith('dm/') && !channels.some(({ id }) => id === url)
  watchDocuments(waypost, (documents) => {
    for (const { url } of documents.filter(isNewConversation)) {
      channels.push(openChannel(openPrivateDocument(waypost, url), 'messages', url))
    }
  })

  let selected = channels[0]!
  let feed = await openFeed(selected.parent, selected.name).ready

  function markRead() {
    if (selected.badge.count > (counts.get(selected.id) ?? 0)) {
      counts.set(selected.id, selected.badge.count)
    }
  }

  document.addEventListener('visibilitychange', markRead)

  return {
    async startConversation(userId: string) {
      const shared = openPrivateDocument(waypost, `dm/${userId}`)
      await shared.members.add({ userId }, 'write')
      shared.doc.getMap('setup').set('shared', true)
    },
    /** Opens the next channel or conversation. */
    async moveOn() {
      markRead()
      await feed.close()
      selected = channels[(channels.indexOf(selected) + 1) % channels.length]!
      feed = await openFeed(selected.parent, selected.name).ready
    },
    /** Resolves to the id of the channel, and the number of the post there. */
    post: async () => [selected.id, (await feed.post({ text })).number] as const,
    readCounts: () => channels.map(({ id, badge }) => [id, badge.count] as const),
  }
}
