// Tests that the feeds of a room get nothing of its document, and what they still get.

import { describe, expect, it } from 'vitest'
import { openFeedCopy } from '../../../contract/documents/feed-copy.ts'
import { DAY, HOUR, MINUTE, type Tab } from '../../../sim/clients/team.ts'
import { Scene, type SceneOptions } from '../scene.ts'

const PASSWORD = { password: 'secret' }
const JUNK_BYTES = 50_000

/** Eve has the document of the room `team` open. */
async function startRoom(options?: SceneOptions) {
  const scene = await Scene.start(options)
  const { team } = scene
  const openBoard = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openDocument(waypost.room('team', PASSWORD)).ready)

  const eve = await scene.openTab('eve')
  const board = await openBoard(eve)
  scene.id = board.id

  /** Both the live edit and the entry of the log are large. */
  const addJunk = () =>
    eve.run(() => {
      board.doc.getArray().push([team.world.random('junk').bytes(JUNK_BYTES)])
      return board.sync()
    })

  const countDownload = (user: string) => {
    const download = { bytes: 0 }
    scene.wire(team.device(user)).toClient = (frame, pass) => {
      download.bytes += frame.length
      pass(frame)
    }

    return download
  }

  return { scene, team, openBoard, addJunk, countDownload }
}

it('downloads neither the stored edits nor the later ones', async () => {
  const { scene, addJunk, countDownload } = await startRoom()
  await addJunk()

  const download = countDownload('ada')
  const ada = await openFeedCopy(await scene.openTab('ada'))
  await addJunk()
  await ada.post('Hello')

  expect(download.bytes).toBeLessThan(JUNK_BYTES / 2)
})

it.for(['has never opened', 'has opened'])(
  "sends a closed feed's post without the document, which the user %s",
  async (history) => {
    const { scene, team, openBoard, addJunk, countDownload } = await startRoom()
    const ada = await openFeedCopy(await scene.openTab('ada'))
    if (history === 'has opened') {
      await openBoard(ada.tab)
    }

    ada.tab.device.goOffline()
    await ada.queue('late')
    ada.tab.crash()
    await addJunk()

    const download = countDownload('ada')
    ada.tab.device.goOnline()
    const tab = await scene.openTab('ada')
    await tab.run((waypost) => team.sdk.openFeed(waypost.room('other', PASSWORD), 'x').ready)
    await (await openFeedCopy(await scene.openTab('bob'))).expectTexts(['late'])

    expect(download.bytes).toBeLessThan(JUNK_BYTES / 2)
  },
)

it('does not download the document when the background sync refreshes the room', async () => {
  const { scene, team, addJunk, countDownload } = await startRoom()
  const ada = await openFeedCopy(await scene.openTab('ada'))
  await ada.run((feed) => feed.close())
  await addJunk()

  const download = countDownload('ada')
  await ada.tab.run((waypost) => team.sdk.listDocuments(waypost))
  await team.advance(MINUTE)

  expect(download.bytes).toBeGreaterThan(0)
  expect(download.bytes).toBeLessThan(JUNK_BYTES / 2)
})

it('leaves the background sync to refresh a document that the user has opened', async () => {
  const { scene, team, openBoard, addJunk } = await startRoom()
  await addJunk()
  const first = await scene.openTab('ada')
  await openBoard(first)
  await first.close()
  await addJunk()

  const ada = await openFeedCopy(await scene.openTab('ada'))
  await ada.tab.run((waypost) => team.sdk.listDocuments(waypost))
  await team.advance(MINUTE)

  ada.tab.device.goOffline()
  expect((await openBoard(await ada.tab.reload())).doc.getArray()).toHaveLength(2)
})

it("does not count an open feed as a check of the document's stored copy", async () => {
  const { scene, team, openBoard, addJunk } = await startRoom()
  await addJunk()
  const tab = await scene.openTab('ada')
  await openBoard(tab)
  const readDates = () => tab.run((waypost) => team.sdk.getOpenVaults(waypost).listCheckDates())
  await team.advance(MINUTE)
  const before = await readDates()

  await openFeedCopy(tab)
  await team.advance(MINUTE)
  expect(await readDates()).toEqual(before)
})

it('gives up the posts for a document that its room no longer has', async () => {
  const { scene, team } = await startRoom()
  const ada = await openFeedCopy(await scene.openTab('ada'))
  ada.tab.device.goOffline()
  await ada.queue('late')
  await ada.run((feed) => feed.close())

  // With another key, the room leads to another document, as it does once the server's has changed.
  await ada.tab.run((waypost) =>
    team.sdk.getOpenVaults(waypost).notes.add({ id: scene.idBytes }, { seed: new Uint8Array(32) }),
  )
  const uncaught: unknown[] = []
  ada.tab.page.uncaught = (error) => void uncaught.push(error)
  ada.tab.device.goOnline()
  await team.advance(HOUR)

  expect(uncaught).toMatchObject([{ code: 'deleted' }])
})

it('gives a document that is opened after a feed its content', async () => {
  const { scene, openBoard, addJunk } = await startRoom()
  await addJunk()
  const ada = await openFeedCopy(await scene.openTab('ada'))

  expect((await openBoard(await ada.tab.reload())).doc.getArray()).toHaveLength(1)
})

it.for([
  ['the document', 1],
  ['the room', 2],
] as const)('needs this many sockets if it is passed %s: %i', async ([parent, count]) => {
  const { scene, openBoard } = await startRoom()
  const tab = await scene.openTab('ada')
  const urls: string[] = []
  tab.page.intercept = ({ url }, forward) => {
    urls.push(url)
    return forward()
  }

  const document = await openBoard(tab)
  for (const name of ['one', 'two']) {
    await openFeedCopy(tab, { name, ...(parent === 'the document' && { document }) })
  }

  expect(urls.filter((url) => url.includes(`/v1/documents/${scene.id}?`))).toHaveLength(count)
})

describe("beside a feed of the room's document", () => {
  async function openBoth(options?: SceneOptions) {
    const { scene, team, openBoard } = await startRoom(options)
    const tab = await scene.openTab('ada')
    const comments = await openFeedCopy(tab, { name: 'comments', document: await openBoard(tab) })

    return { scene, team, tab, comments, chat: await openFeedCopy(tab) }
  }

  it.for([1, 2, 3])('shows a post until and after it is stored (seed %i)', async (seed) => {
    const { team, chat } = await openBoth({ seed })
    team.edge.restart(0)
    const seen: string[] = []
    chat.feed.on('change', () => seen.push(chat.texts.join()))

    await chat.post('Hi')
    expect(seen).toEqual(['Hi?', 'Hi'])
  })

  it('sends the post of a chat that has closed', async () => {
    const { scene, tab, comments, chat } = await openBoth()
    await comments.run((feed) => feed.close())
    tab.device.goOffline()
    await chat.queue('late')
    await chat.run((feed) => feed.close())

    tab.device.goOnline()
    await (await openFeedCopy(await scene.openTab('bob'))).expectTexts(['late'])
  })
})

it('shows new rights while it stays open', async () => {
  const { scene, team } = await startRoom()
  const access = { moderates: [] as string[] }
  const ada = await openFeedCopy(await scene.openTab('ada', { access }))

  access.moderates = ['team']
  await team.until(() => ada.feed.canModerate, 2 * HOUR)
})

it('keeps an open chat from expiring on an edge without logins', async () => {
  const vars = { TOKEN_SECRET: undefined, BACKEND_SECRET: undefined, DOCUMENT_IDLE_MS: DAY }
  const { team } = await Scene.start({ vars })
  const openChat = async (user: string) =>
    openFeedCopy(await team.device(user).open({ token: undefined, features: [] }))

  await (await openChat('ada')).post('kept')
  await team.advance(DAY + HOUR)

  expect((await openChat('bob')).texts).toEqual(['kept'])
})
