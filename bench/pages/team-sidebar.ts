// The whole team chat of docs/guides/feeds.md, without its components: the open channel, a badge
// for each other one, the list of conversations, and the document that says what has been read.

import { openFeed } from '../../client/features/documents/feeds/index.ts'
import { openPrivateDocument, watchDocuments } from '../../client/features/documents/index.ts'
import type { Handle } from '../../client/index.ts'
import { query, reach } from './team.ts'
import { room, waypost } from './team-waypost.ts'

const badges = Array.from({ length: Number(query.get('channels')) }, (_, index) =>
  openFeed(room, `channel-${index}`, { pageSize: 0 }),
)
const handles: Handle[] = [...badges, openPrivateDocument(waypost, 'seen', { listed: false })]
let conversations: number | undefined

function check(): void {
  const isOnline = handles.every(({ state }) => state === 'online')
  if (isOnline && conversations === Number(query.get('conversations'))) {
    reach('sidebar')
  }
}

for (const handle of handles) {
  handle.on('state', check)
}

watchDocuments(waypost, (documents) => {
  conversations = documents.filter(({ name }) => name?.startsWith('dm/')).length
  check()
})
