// Tests the order in which a page opens its sockets, and the reads that go with a handshake.

import { describe, expect, it } from 'vitest'
import { FeedCopy, openFeedCopy } from '../../../contract/documents/feed-copy.ts'
import { SECOND, type Tab } from '../../../sim/clients/team.ts'
import { frameKind, Scene, startScene } from '../scene.ts'

const PASSWORD = { password: 'secret' }

/** Lists the sockets that the tab opens to documents and to its mailbox from now on. */
function listSockets({ page }: Tab): string[] {
  const opened: string[] = []
  page.intercept = ({ url, headers }, forward) => {
    const [, route] = /v1\/(documents|mailboxes)\//.exec(url) ?? []
    if (route !== undefined && headers.has('Upgrade')) {
      opened.push(route)
    }

    return forward()
  }

  return opened
}

describe('the order of sockets', () => {
  /**
   * The token for the room `team` is late, so its feed would come last if nothing waited for it.
   */
  async function startTab(delayMs: number) {
    const { team } = await Scene.start()
    const token = async (room?: string) => {
      if (room === 'team') {
        await new Promise<void>((resolve) => tab.page.after(delayMs, resolve))
      }

      return team.token({ userId: 'ada' })
    }

    const tab: Tab = await team.device('ada').open({ features: [], token })
    return { team, sdk: team.sdk, tab, opened: listSockets(tab) }
  }

  it.for(['mail', 'an unlisted document', 'a badge'] as const)(
    'puts a visible feed before %s',
    async (background) => {
      const { team, sdk, tab, opened } = await startTab(SECOND)

      await tab.run((waypost) => {
        const open = {
          mail: () => sdk.openMail(waypost),
          'an unlisted document': () => sdk.openPrivateDocument(waypost, 'seen', { listed: false }),
          'a badge': () => sdk.openFeed(waypost.room('other', PASSWORD), 'chat', { pageSize: 0 }),
        }
        open[background]()
        sdk.openFeed(waypost.room('team', PASSWORD), 'chat')
      })
      await team.advance(SECOND - 1)

      expect(opened).toEqual([])
      await team.until(() => opened.length >= 2, SECOND / 2)
    },
  )

  it('puts a document before mail', async () => {
    const { team, sdk, tab, opened } = await startTab(SECOND)

    await tab.run((waypost) => {
      sdk.openMail(waypost)
      sdk.openDocument(waypost.room('team', PASSWORD))
    })
    await team.advance(SECOND - 1)

    expect(opened).toEqual([])
  })

  it("lets a badge's socket go ahead as soon as its feed is shown", async () => {
    const { team, sdk, tab, opened } = await startTab(60 * SECOND)
    const other = await tab.run((waypost) => {
      sdk.openFeed(waypost.room('team', PASSWORD), 'chat')
      const room = waypost.room('other', PASSWORD)
      sdk.openFeed(room, 'chat', { pageSize: 0 })
      return room
    })
    await team.advance(SECOND / 2)

    await tab.run(() => sdk.openFeed(other, 'chat'))
    await team.advance(SECOND / 2)

    expect(opened).toEqual(['documents'])
  })

  it('lets mail go ahead once the feed has been closed', async () => {
    const { team, sdk, tab, opened } = await startTab(60 * SECOND)

    await tab.run((waypost) => {
      sdk.openMail(waypost)
      return sdk.openFeed(waypost.room('team', PASSWORD), 'chat').close()
    })
    await team.advance(SECOND)

    expect(opened).toEqual(['mailboxes'])
  })

  it('lets mail wait only two seconds for a feed that is stuck', async () => {
    const { team, sdk, tab, opened } = await startTab(60 * SECOND)

    await tab.run((waypost) => {
      sdk.openFeed(waypost.room('team', PASSWORD), 'chat')
      sdk.openMail(waypost)
    })
    await team.advance(3 * SECOND)

    expect(opened).toEqual(['mailboxes'])
  })
})

describe('a read that goes with the handshake', () => {
  /** Counts the reads of feeds that the tab sends on an open socket. */
  function countReads(scene: Scene, tab: Tab) {
    const reads = { count: 0 }
    scene.wire(tab).toEdge = (frame, pass) => {
      reads.count += frameKind(frame) === 'readFeed' ? 1 : 0
      pass(frame)
    }

    return reads
  }

  it("is the feed's only one", async () => {
    const { scene } = await startScene()
    await (await openFeedCopy(scene.admin.tab, { document: scene.admin.document })).post('one')
    const tab = await scene.openTab(scene.admin.tab.device)
    const reads = countReads(scene, tab)

    const copy = await openWithDocument(scene, tab, scene.url)
    await scene.team.until(() => copy.feed.state === 'online')

    expect([copy.texts, reads.count]).toEqual([['one'], 0])
  })

  function openWithDocument({ team: { sdk } }: Scene, tab: Tab, url: string): Promise<FeedCopy> {
    return tab.run((waypost) => {
      const feed = sdk.openFeed<string>(sdk.openPrivateDocument(waypost, url), 'chat')
      return new FeedCopy(tab, feed)
    })
  }

  /** Resolves to the document. Its feed has closed before it could use the answer to its read. */
  function leaveAnswerUnused({ team: { sdk }, url }: Scene, tab: Tab) {
    return tab.run(async (waypost) => {
      const document = sdk.openPrivateDocument(waypost, url)
      await sdk.openFeed(document, 'chat').close()
      await document.sync()

      return document
    })
  }

  it('is not used after a newer post', async () => {
    const { scene } = await startScene()
    const writer = await openFeedCopy(scene.admin.tab, { document: scene.admin.document })
    const tab = await scene.openTab(scene.admin.tab.device)
    const document = await leaveAnswerUnused(scene, tab)

    await writer.post('new')
    await scene.team.advance(SECOND)

    await (await openFeedCopy(tab, { document })).expectTexts(['new'])
  })

  it("is not used after the user's role has changed", async () => {
    const { scene } = await startScene()
    const bob = await scene.admit('bob', 'read')
    const tab = await scene.openTab(bob.tab.device)
    const document = await leaveAnswerUnused(scene, tab)

    await scene.changeRole(bob, 'write')
    await scene.team.advance(SECOND)

    expect((await openFeedCopy(tab, { document })).feed.canPost).toBe(true)
  })

  it("is not used after the user's rights may have changed", async () => {
    const { scene } = await startScene()
    const tab = await scene.openTab(scene.admin.tab.device)
    const frames: Uint8Array[] = []
    scene.wire(tab).toClient = (frame, pass) => void (frames.push(frame) && pass(frame))
    const document = await leaveAnswerUnused(scene, tab)
    const reads = countReads(scene, tab)

    scene.wire(tab).inject(frames.find((frame) => frameKind(frame) === 'self')!)
    await scene.team.advance(SECOND)
    await openFeedCopy(tab, { document })

    expect(reads.count).toBe(1)
  })

  it('is used only once', async () => {
    const { scene } = await startScene()
    const tab = await scene.openTab(scene.admin.tab.device)
    const document = await leaveAnswerUnused(scene, tab)
    const reads = countReads(scene, tab)

    await openFeedCopy(tab, { document })
    await openFeedCopy(tab, { document })
    await scene.team.advance(SECOND)

    expect(reads.count).toBe(1)
  })

  it('is repeated if the edge did not know the member yet', async () => {
    const scene = await Scene.start()
    const copy = await openWithDocument(scene, await scene.openTab('ada'), 'new document')

    await copy.post('first')

    await copy.expectTexts(['first'])
  })

  it('leaves out the feeds that do not fit, which read afterwards', async () => {
    const scene = await Scene.start()
    const tab = await scene.openTab('ada')

    const feeds = await tab.run((waypost) => {
      const room = waypost.room('team', PASSWORD)
      return Promise.all([...'abcdef'].map((name) => scene.team.sdk.openFeed(room, name).ready))
    })

    expect(feeds.map(({ state }) => state)).toEqual(Array(6).fill('online'))
  })
})
