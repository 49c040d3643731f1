// The company's app in one tab, built as the guides say but without components. It opens the team's
// channels with their unread counts, and the list of documents for the sidebar of conversations.

import { attachments } from '../../client/attachments.ts'
import { type Feed, openFeed } from '../../client/features/documents/feeds/index.ts'
import {
  type ListedDocument,
  openDocument,
  openPrivateDocument,
  watchDocuments,
} from '../../client/features/documents/index.ts'
import { createClient, type Handle, type Room } from '../../client/index.ts'
import { listDevices, removeDevice } from '../../client/users.ts'

export type App = ReturnType<typeof openApp>

declare global {
  var openCompanyApp: typeof openApp
  var companyApp: App
}

/** A step that takes longer than this has got stuck. */
const STUCK = { timeoutMs: 120_000 }

function openApp(channelCount: number) {
  const query = new URLSearchParams(location.search)
  const waypost = createClient({ edge: query.get('edge') ?? '', auth: query.get('auth') ?? '' })

  const team = waypost.room('team')
  const general = openFeed<string>(team, 'channel-0')
  const channels = Array.from({ length: channelCount }, (_, index) =>
    openFeed(team, `channel-${index}`, { pageSize: 0 }),
  )

  const seen = openPrivateDocument(waypost, 'seen', { listed: false })
  const seenCounts = seen.doc.getMap<number>('counts')
  let conversations: ListedDocument[] = []
  watchDocuments(waypost, (documents) => {
    conversations = documents.filter(({ name }) => name?.startsWith('dm/'))
  })

  let badges: Feed[] = []

  return {
    /** Resolves to the page's age when the first channel has its posts. */
    firstChannelMs: general.ready.then(() => Math.round(performance.now())),

    describe: () => describe([waypost, team, general, seen, ...channels, ...badges]),
    channelCounts: () => channels.map(({ count }) => count),

    /** The number of unread messages from each colleague. */
    sidebar: () =>
      Object.fromEntries(
        conversations.map(({ id, sharedBy, newestPost }) => [
          sharedBy,
          (newestPost?.number ?? 0) - (seenCounts.get(id) ?? 0),
        ]),
      ) as Record<string, number>,

    /** Resolves to the conversation's messages, which then count as read. */
    async reply(colleague: string, text: string) {
      const { id, url } = conversations.find(({ sharedBy }) => sharedBy === colleague)!
      const shared = openPrivateDocument(waypost, url)
      const feed = await openFeed<string>(shared, 'messages', STUCK).ready
      await feed.post(text, STUCK)

      const messages = feed.posts.map(({ content }) => content)
      seenCounts.set(id, feed.count)
      await shared.close()
      return messages
    },

    visit: (name: string, addition = '') => visit(waypost.room(name), addition),

    /** Shows the number of comments on each card, and edits the board while those load. */
    async openBoard(cardCount: number) {
      const board = await openDocument(waypost.room('board'), STUCK).ready
      badges = Array.from({ length: cardCount }, (_, card) =>
        openFeed(board, `card:${card}`, { pageSize: 0 }),
      )

      board.doc.getMap('cards').set('new', 'Plan the third year')
      await board.sync()
    },
    commentCounts: () => badges.map(({ count }) => count),

    /** Resolves to the URL of the document, which the users are added to all at once. */
    async share(userIds: string[]) {
      const plan = await openPrivateDocument(waypost, 'plan', STUCK).ready
      plan.doc.getText('body').insert(0, 'The plan')
      await Promise.all(userIds.map((userId) => plan.members.add({ userId }, 'write')))

      await plan.sync()
      await plan.close()
      return plan.url
    },

    /** The file consists of one repeated byte, which is also the post's content. */
    async postFile(bytes: number, fill: number) {
      const file = new File([new Uint8Array(bytes).fill(fill)], `file-${fill}`)
      await general.post(`${fill}`, { files: [file], ...STUCK })
    },
    post: (text: string) => general.post(text, STUCK),

    async download(content: string) {
      const post = general.posts.find((each) => each.content === content)!
      return (await attachments.download(waypost, post.attachments[0]!)).size
    },

    deviceId: async () => (await listDevices(waypost)).find(({ isCurrent }) => isCurrent)!.id,
    removeDevice: (id: string) => removeDevice(waypost, id),
  }
}

/** Resolves to the text of the room's document as the edge has it, after adding `addition`. */
async function visit(room: Room, addition: string): Promise<string> {
  try {
    const page = await openDocument(room, STUCK).ready
    const body = page.doc.getText('body')
    await page.sync(STUCK)

    body.insert(body.length, addition)
    await page.sync(STUCK)
    return body.toString()
  } finally {
    await room.close()
  }
}

/** Lists the states that occur among the handles, with their errors. */
function describe(handles: readonly Pick<Handle, 'state' | 'error'>[]): string {
  const states = handles.map(({ state, error }) => (error ? `${state}: ${error.message}` : state))
  return [...new Set(states)].join(', ')
}

globalThis.openCompanyApp = openApp
