// What the company has stored by its second year.

import type { Company } from './company.ts'

/** The most active user. */
export const USER = 'ada'

export const FULL_SIZE = {
  /** Rooms' documents that the user is granted by name. The server has written them. */
  documents: 1_000,
  /** Nobody has ever opened this many of them, and the user has read the rest. */
  unopenedDocuments: 200,
  conversations: 300,
  channels: 50,
  /** The board has a feed of comments for each. */
  cards: 1_000,

  // What the user does in one day. The opened documents begin with those that nobody has read.
  openedDocuments: 400,
  addedColleagues: 200,
  photos: 100,
}
export type Size = typeof FULL_SIZE

export const CI_SIZE: Size = {
  documents: 330,
  unopenedDocuments: 200,
  conversations: 210,
  channels: 50,
  cards: 700,
  openedDocuments: 330,
  addedColleagues: 80,
  photos: 20,
}

export interface History {
  readonly documents: readonly string[]
  /** The URL of each colleague's conversation with the user. */
  readonly conversations: ReadonlyMap<string, string>
}

export const range = (length: number) => Array.from({ length }, (_, index) => index)

/** Runs the work for all items, `width` at a time, and resolves to the results in their order. */
export async function inParallel<Item, Result>(
  items: readonly Item[],
  width: number,
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  const waiting = items.entries()
  const takeTurns = async () => {
    for (const [index, item] of waiting) {
      results[index] = await work(item)
    }
  }

  await Promise.all(range(width).map(takeTurns))
  return results
}

export async function writeHistory(company: Company, size: Size): Promise<History> {
  const { backend } = company

  const documents = range(size.documents).map(() => `doc/${crypto.randomUUID()}`)
  company.grants.set(USER, documents)
  await inParallel(documents, 4, (room) =>
    backend.editDocument(room, (doc) => doc.getText('body').insert(0, `The text of ${room}.`)),
  )

  await inParallel(range(size.channels), 4, (at) => backend.post('team', `channel-${at}`, 'Hello'))
  await inParallel(range(size.cards), 4, (card) => backend.post('board', `card:${card}`, 'Agreed'))

  await backend.addUsers([USER])
  const colleagues = range(size.conversations).map((index) => `colleague-${index}`)
  const conversations = await inParallel(
    colleagues,
    4,
    async (colleague) => [colleague, await startConversation(company, colleague)] as const,
  )

  const urls = conversations.map(([, url]) => url)
  await readAsUser(company, documents.slice(size.unopenedDocuments), urls.slice(urls.length / 2))

  return { documents, conversations: new Map(conversations) }
}

/** This fills the user's list of documents, and makes the user a holder of the rooms' keys. */
function readAsUser(company: Company, rooms: readonly string[], urls: readonly string[]) {
  const { openDocument, openPrivateDocument, listDocuments } = company.sdk

  return company.asUser(USER, async (waypost) => {
    await inParallel(rooms, 16, async (name) => {
      const room = waypost.room(name)
      await openDocument(room).ready
      await room.close()
    })

    await inParallel(urls, 4, async (url) =>
      (await openPrivateDocument(waypost, url).ready).close(),
    )
    await listDocuments(waypost)
  })
}

function startConversation(company: Company, colleague: string): Promise<string> {
  const { openPrivateDocument, openFeed } = company.sdk

  return company.asUser(colleague, async (waypost) => {
    const shared = await openPrivateDocument(waypost, `dm/${USER}`).ready
    await shared.members.add({ userId: USER }, 'write')
    await openFeed(shared, 'messages').post(`Hello from ${colleague}`)

    return shared.url
  })
}
