// Tests `sync()`, `close()` and the background sync with whole clients in virtual time.

import { expect, it } from 'vitest'
import {
  DAY,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type TabOptions,
} from '../../sim/clients/team.ts'

const TEMPORARY = { identity: undefined } as unknown as TabOptions

/** Opens a tab with a document that has not connected yet. */
async function start(options?: TabOptions) {
  const team = await startTeam()
  const openFeed = async (userId: string, tabOptions?: TabOptions) => {
    const tab = await team.device(userId).open(tabOptions)
    const feed = await tab.run((waypost) =>
      team.sdk.openDocument(waypost.room('feed', { password: 'secret' })),
    )
    const write = (text: string) => tab.run(() => feed.doc.getText().insert(0, text))

    return { tab, feed, write }
  }

  const readEdge = async () => {
    const { tab, feed } = await openFeed('reader', TEMPORARY)
    await tab.run(() => feed.sync())
    return feed.doc.getText().toString()
  }

  return { team, openFeed, readEdge, ...(await openFeed('ada', options)) }
}

it("reports only this user's work in `saved`", async () => {
  const { team, openFeed, feed, write } = await start()
  const bob = await openFeed('bob')
  await team.advance(MINUTE)
  const places = new Set<string>()
  bob.feed.on('status', ({ saved }) => places.add(saved))

  for (const text of ['one', 'two']) {
    await write(text)
    await team.until(() => `${bob.feed.doc.getText()}`.includes(text))
  }

  expect([feed.saved, ...places.add(bob.feed.saved)]).toEqual(['device', 'edge'])

  await bob.write('three')
  expect(bob.feed.saved).toBe('memory')
})

it("counts the edits of the device's other tabs in `saved`", async () => {
  const { team, openFeed, tab, write } = await start()
  const other = await openFeed('ada')
  await team.advance(MINUTE)
  tab.device.goOffline()

  await write('offline')
  await team.advance(SECOND)

  expect(other.feed.saved).toBe('device')
})

/** Keeps the other tabs' messages from this tab. Returns a function that delivers them. */
function delayTabMessages({ page }: Tab): () => void {
  const held: (() => void)[] = []

  for (const channel of page.profile.channels) {
    if (channel.page === page) {
      const dispatch = channel.dispatchEvent.bind(channel)
      channel.dispatchEvent = (event) => held.push(() => dispatch(event)) > 0
    }
  }

  return () => {
    for (const deliver of held) {
      deliver()
    }
  }
}

it("counts another tab's edit in `saved` if the edge relays it first", async () => {
  const { team, openFeed, write } = await start()
  const other = await openFeed('ada')
  await team.advance(MINUTE)
  await write('starts a pause between batches')
  await team.advance(SECOND)

  delayTabMessages(other.tab)
  await write('waits')
  await team.advance(SECOND)

  expect(`${other.feed.doc.getText()}`).toContain('waits')
  expect(other.feed.saved).toBe('device')
})

it("counts another tab's edit in `saved` if a linked user passes it on first", async () => {
  const linked = { relayOnly: false }
  const { team, openFeed, write } = await start(linked)
  const [other] = [await openFeed('ada', linked), await openFeed('bob', linked)]
  await team.advance(MINUTE)
  team.edge.restart(HOUR)
  await team.advance(MINUTE)

  const deliver = delayTabMessages(other.tab)
  await write('waits')
  await team.advance(SECOND)
  expect(`${other.feed.doc.getText()}`).toBe('waits')

  await other.tab.run(deliver)
  await team.advance(SECOND)
  expect(other.feed.saved).toBe('device')
})

it.each(['document', 'client'])(
  'closing a %s stores an edit made before it had connected',
  async (what) => {
    const { tab, feed, write, readEdge } = await start(TEMPORARY)

    await write('posted')
    expect(feed.state).not.toBe('online')
    await tab.run((waypost) => (what === 'client' ? waypost : feed).close())

    expect(await readEdge()).toBe('posted')
  },
)

it.each(['document', 'client'])(
  'closing a %s rejects once if it loses the only copy',
  async (what) => {
    const { tab, feed, write } = await start(TEMPORARY)
    tab.device.goOffline()
    await write('lost')

    const closing = tab.run((waypost) => (what === 'client' ? waypost : feed).close())

    await expect(closing).rejects.toMatchObject({ code: 'unsent-work' })
    expect(feed).toMatchObject({ state: 'closed', saved: 'memory' })
    await tab.close()
  },
)

it('closing the client reports the edits of a Y.Doc that was destroyed earlier', async () => {
  const { team, tab, feed, write } = await start(TEMPORARY)
  tab.device.goOffline()
  await write('lost')
  await tab.run(() => feed.doc.destroy())
  await team.advance(MINUTE)

  await expect(tab.close()).rejects.toMatchObject({ code: 'unsent-work' })
})

it.each(['document', 'client'])('a %s can discard its unsent edits on purpose', async (what) => {
  const { tab, feed, write } = await start(TEMPORARY)
  tab.device.goOffline()
  await write('unwanted')

  await tab.run((waypost) =>
    what === 'client' ? waypost.signOut({ discardUnsent: true }) : feed.discardUnsent(),
  )

  await expect(tab.close()).resolves.toBeUndefined()
})

it('a full device saves at the edge, and reports a loss only if it is offline too', async () => {
  const { tab, feed, write, readEdge } = await start()
  await tab.run(() => feed.sync())
  tab.device.disk.isFull = true

  await write('sent')
  await tab.run(() => feed.sync())
  tab.device.goOffline()
  await write('lost')

  await expect(tab.run(() => feed.close())).rejects.toMatchObject({ code: 'unsent-work' })
  expect(await readEdge()).toBe('sent')
})

it('edits of a document that was closed offline are sent when the network returns', async () => {
  const { team, tab, feed, write, readEdge } = await start()
  await team.advance(MINUTE)
  tab.device.goOffline()
  await write('later')

  await expect(tab.run(() => feed.sync())).rejects.toMatchObject({ code: 'timeout' })
  await tab.run(() => feed.close(), 2 * SECOND)
  await team.advance(20 * MINUTE)
  tab.device.goOnline()
  await team.advance(MINUTE)

  expect(await readEdge()).toBe('later')
})

it('sync() skips the batching delay, and appends each edit once', async () => {
  const { team, tab, feed, write } = await start(TEMPORARY)
  await tab.run(() => feed.sync())
  const rowsBefore = team.edge.total('rowsWritten', 'DOCUMENT_LOGS')

  for (const line of ['a', 'b', 'c']) {
    await write(line)
    await tab.run(() => Promise.all([feed.sync(), feed.sync()]), SECOND)
    expect(feed.saved).toBe('edge')
  }

  expect(team.edge.total('rowsWritten', 'DOCUMENT_LOGS') - rowsBefore).toBe(3)
})

it('sync() does not trust a socket that has died unnoticed', async () => {
  const { tab, feed, openFeed } = await start(TEMPORARY)
  const bob = await openFeed('bob', TEMPORARY)
  await tab.run(() => feed.sync())
  tab.page.breakConnections({ page: false, edge: true })

  await bob.write('news')
  await bob.tab.run(() => bob.feed.sync())
  await tab.run(() => feed.sync())

  expect(feed.doc.getText().toString()).toBe('news')
})

it('an idle tab polls few documents, but notices its removal from an old one', async () => {
  const team = await startTeam()
  const { openPrivateDocument, listDocuments } = team.sdk
  const ada = await team.device('ada').open()
  const firstVisit = await team.device('bob').open()
  const plan = await ada.run((waypost) => openPrivateDocument(waypost, 'plan').ready)
  const url = await ada.run(() => plan.members.invite('read'))
  await firstVisit.run(async (waypost) => {
    for (const name of [url, ...'abcdefghij']) {
      const document = await openPrivateDocument(waypost, name).ready
      await document.sync()
      await document.close()
    }
  })

  await firstVisit.close()
  await ada.run(() => plan.members.remove(firstVisit.waypost.id))
  await ada.close()
  await team.advance(10 * DAY)

  const requestsBefore = team.edge.total('requests', 'DOCUMENT_LOGS')
  const bob = await team.device('bob').open()
  expect(await bob.run(listDocuments)).toHaveLength(11)
  await team.advance(HOUR / 2)

  expect(team.edge.total('requests', 'DOCUMENT_LOGS') - requestsBefore).toBeLessThanOrEqual(6)
  expect(await bob.run(listDocuments)).toHaveLength(10)
})
