// The conformance suite: the packed package in Chromium, Firefox, WebKit, Node, Bun and Deno. In
// each block, Ada runs on the platform under test and Bob on one with a different JavaScript
// engine, and they use every entry point with each other. README.md says what that covers.

import {
  afterAll,
  afterEach,
  beforeAll,
  describe,
  expect,
  inject,
  it,
  onTestFinished,
} from 'vitest'
import type { PeerId } from '../../client/index.ts'
import { TOKEN_SECRET } from '../support/clients/tokens.ts'
import {
  type BrowserName,
  missingPlatforms,
  type PlatformName,
  type RuntimeName,
} from '../support/platforms/programs.ts'
import { needs } from '../support/requirements.ts'
import { ENTRY_POINTS } from './installed-app.ts'
import { isBrowser, type PagePeer, type Peer, Platforms, type ProcessPeer } from './peers.ts'

/**
 * Bob runs on the first of these platforms that is installed. Only the last resorts share an engine
 * with Ada.
 */
const PARTNERS: Readonly<Record<PlatformName, readonly PlatformName[]>> = {
  Chromium: ['Firefox', 'WebKit', 'Node'],
  Firefox: ['WebKit', 'Chromium'],
  WebKit: ['Chromium'],
  Node: ['Firefox', 'WebKit', 'Chromium'],
  Bun: ['Chromium'],
  Deno: ['Firefox', 'WebKit', 'Chromium'],
}

const missing = await missingPlatforms()
const PAIRS = Object.entries(PARTNERS).map(([name, partners]) => ({
  platform: name as PlatformName,
  partner: partners.find((each) => !missing.includes(each)) ?? 'Node',
}))

let platforms: Platforms
let host: ProcessPeer
let edge: string
let closedEdge: string

beforeAll(async () => {
  platforms = await Platforms.install(inject('packed').tarball)
  host = await platforms.openProcess('Node')
  const vars = {
    FEATURES: 'agreement,private',
    AGREEMENT_ROOMS: 'room-*',
    ALLOWANCE_SCALE: 1_000,
    PRIVATE_TICK_MS: 200,
    PUSH_SECRET: 'A'.repeat(43),
  }

  edge = await host.startEdge({ vars })
  closedEdge = await host.startEdge({ vars: { TOKEN_SECRET } })
})

afterAll(async () => {
  await using _platforms = platforms
  await host?.closeEdges()
})

const unique = (prefix: string) => `${prefix}-${crypto.randomUUID().slice(0, 8)}`
const receives = (peer: Peer, line: string) =>
  expect.poll(() => peer.received(), { timeout: 40_000 }).toContain(line)
const hasMailbox = (peer: Peer) => expect.poll(() => peer.mailState()).toBe('open')

it('uses every entry point of the package', () => {
  expect([...platforms.app.imports].sort()).toEqual([...ENTRY_POINTS.values()].sort())
})

for (const { platform, partner } of PAIRS) {
  describe(`${platform} with ${partner}`, needs(platform), () => {
    let ada: Peer
    let bob: Peer
    let adaId: PeerId
    let bobId: PeerId
    const identity = { ada: unique('ada'), bob: unique('bob') }

    /** Runs a step for both peers at the same time. */
    const both = <Result>(
      step: (peer: Peer, other: Peer, name: 'ada' | 'bob') => Promise<Result>,
    ) => Promise.all([step(ada, bob, 'ada'), step(bob, ada, 'bob')])
    const idOf = (peer: Peer) => (peer === ada ? adaId : bobId)

    async function connect(): Promise<void> {
      ;[adaId, bobId] = await both((peer, _, name) => peer.connect(edge, identity[name]))
    }

    async function meet(roomName = unique('room'), options = {}): Promise<string> {
      await both((peer, _, name) => peer.join(roomName, name, options))
      await expect.poll(() => both((peer) => peer.peers())).toEqual([['bob'], ['ada']])
      return roomName
    }

    async function chat(): Promise<void> {
      const text = unique('hello')
      expect(await both((peer) => peer.request(text))).toEqual([
        `bob got ${text}`,
        `ada got ${text}`,
      ])
    }

    /** Sends mail in both directions, and returns the routes that it took. */
    function exchangeMail(here = ada, hereId = adaId): Promise<string[]> {
      const send = async (from: Peer, to: Peer, toId: PeerId) => {
        const text = unique('note')
        const via = await from.mail(text, toId)
        await receives(to, `mail: ${text}`)

        return via
      }

      return Promise.all([send(here, bob, bobId), send(bob, here, hereId)])
    }

    /**
     * Gives both peers new clients, which share no room, and which have none of the previous tests'
     * features open.
     */
    async function reconnect(): Promise<void> {
      await both((peer) => peer.close())
      await connect()
    }

    beforeAll(async () => {
      bob = await platforms.open(partner)
      ada = await platforms.open(platform)
      await connect()
    })

    afterEach(async () => expect(await both((peer) => peer.errors())).toEqual([[], []]))
    afterAll(() => both(async (peer) => peer?.[Symbol.asyncDispose]()))

    describe('waypost', () => {
      it('exchanges mail between persistent identities', async () => {
        await both(hasMailbox)
        expect(await exchangeMail()).toEqual(['mailbox', 'mailbox'])
      })

      it('chats in a room with a password', async () => {
        await meet(unique('locked'), { password: 'the password of the room' })
        await chat()
      })

      it('connects directly if both sides have WebRTC, and otherwise says why not', async () => {
        await meet()
        await chat()
        const hasWebrtc = await both((peer) => peer.hasWebrtc())

        // Debian builds WebKitGTK without WebRTC. Everywhere else, its absence would be a failure.
        if (platform !== 'WebKit') {
          expect(hasWebrtc[0]).toBe(true)
        }

        const link = hasWebrtc.every(Boolean)
          ? { via: 'direct' }
          : { via: 'relay', notDirect: 'no-webrtc' }
        await expect
          .poll(() => both((peer, other) => peer.link(idOf(other))))
          .toMatchObject([link, link])
        await chat()
      })

      it('transfers a file', async () => {
        await meet()
        await both((peer) => peer.sendFile(1_000_000))
        await both((peer) => receives(peer, 'file: 1000000 intact bytes'))
      })

      it('imports an identity that the other side has exported', async () => {
        const passphrase = 'five random words or more'
        const backup = await bob.exportIdentity(identity.bob, passphrase)
        expect(await ada.importIdentity(unique('copy'), backup, passphrase)).toBe(bobId)
      })

      if (platform === 'Chromium' && partner === 'Firefox') {
        it('carries video both ways', async () => {
          onTestFinished(async () => {
            await both((peer) => peer.reload())
            await connect()
          })
          await meet()
          await both((peer) => (peer as PagePeer).watchCalls())
          await both((peer) => (peer as PagePeer).shareCamera())
          await both((peer) => receives(peer, 'video: plays'))
        })
      }
    })

    it('waypost/connections holds a direct link, where there can be one', async () => {
      await meet()
      await both((peer, other) => peer.hold(idOf(other)))
      const state = (await both((peer) => peer.hasWebrtc())).every(Boolean) ? 'up' : 'connecting'
      await expect.poll(() => both((peer) => peer.heldState())).toEqual([state, state])
    })

    it.for([{}, { password: 'the password of the topic' }])(
      'waypost/topics delivers with %j',
      async (options) => {
        const topic = unique('topic')
        await both((peer) => peer.openTopic(topic, options))
        await both(async (peer, other, name) => {
          await peer.publish(`${name} in ${topic}`)
          await receives(other, `topic: ${name} in ${topic}`)
        })
      },
    )

    it('waypost/base publishes in a topic', async () => {
      const topic = unique('topic')
      await both((peer) => peer.openTopic(topic, {}))
      await both(async (peer, other, name) => {
        await peer.publishWithoutRooms(edge, topic, `${name} in ${topic}`)
        await receives(other, `topic: ${name} in ${topic}`)
      })
    })

    it('waypost/documents merges edits', async () => {
      const document = unique('document')
      await both((peer) => peer.openDocument(document))
      await both((peer, _, name) => peer.write(name, 'was here'))
      await both((peer) =>
        expect.poll(() => peer.read()).toEqual({ ada: 'was here', bob: 'was here' }),
      )
    })

    it('waypost/feeds lists the posts of both sides', async () => {
      const document = unique('feed')
      await both((peer) => peer.openDocument(document))
      await both((peer, _, name) => peer.post(name))
      await both((peer) => expect.poll(() => peer.posts()).toEqual(['ada', 'bob']))
    })

    it('waypost/dht resolves names, and fetches content from the edge and from the peer', async () => {
      await meet()

      // The sizes differ, so that neither side already has the other's content.
      for (const size of [1_000, 300_000]) {
        const sizeOf = (peer: Peer) => (peer === ada ? size : size + 1)
        await both((peer) => peer.put(sizeOf(peer)))
        const fetched = await both((peer, other) => peer.get(idOf(other), sizeOf(other)))
        expect(fetched).toEqual([`${size + 1} intact bytes`, `${size} intact bytes`])
      }
    })

    it('waypost/dht/reader resolves a name, and fetches its content', async () => {
      await meet()
      await both((peer) => peer.put(500))

      const fetched = await both((peer, other) => peer.getWithoutClient(edge, idOf(other), 500))
      expect(fetched).toEqual(['500 intact bytes', '500 intact bytes'])
    })

    it('waypost/compute runs the tasks of a peer in a worker', async () => {
      await meet()
      await both((peer) => peer.openCompute(peer === ada))
      expect(await bob.square([1, 2, 3])).toEqual([1, 4, 9])
      await both((peer) => peer.closeCompute())
    })

    it('agreements and DAGs make proofs that the other side verifies', async () => {
      await meet()

      for (const peer of [ada, bob]) {
        await peer.openAgreement([adaId, bobId])
      }

      expect(await bob.verifyDecision(await ada.propose('first', 'ada'))).toBe('ada')
      expect(await ada.verifyDecision(await bob.propose('second', 'bob'))).toBe('bob')
      await both((peer) => peer.openDag())
      const verified = await both(async (peer, other, name) =>
        other.verifyVertex(await peer.append(name)),
      )
      expect(verified).toEqual(['ada', 'bob'])
      await both((peer) => peer.closeAgreement())
    })

    // A message needs nine hops and twenty users, so this test sends none.
    it('waypost/experimental/private lists this peer as a hop, and the other side reads the list', async () => {
      await ada.openRoutes(true)
      await expect
        .poll(() => ada.routes())
        .toMatchObject({ layer: expect.any(String), isReady: false })
      await bob.openRoutes(false)
      await expect.poll(async () => (await bob.routes()).hops).toBeGreaterThan(0)
      await both((peer) => peer.closeRoutes())
    })

    it('waypost/attachments stores a file that the other side downloads', async () => {
      const texts = await both(async (peer, other, name) => other.download(await peer.upload(name)))
      expect(texts).toEqual(['ada', 'bob'])
    })

    // No push service can be reached from a test, and no user can grant the permission.
    it('waypost/mail says why it cannot subscribe, and unsubscribes', async () => {
      expect(await ada.enablePush()).toMatch(
        isBrowser(platform) ? /^(not-allowed|unsupported)$/ : /^unsupported$/,
      )
      await ada.disablePush()
    })

    it('waypost/server and waypost/users sign in to a closed edge, and find the other user', async () => {
      onTestFinished(reconnect)
      await both((peer) => peer.close())
      const users = { ada: unique('user'), bob: unique('user') }
      const ids = await both((peer, _, name) => peer.signIn(closedEdge, TOKEN_SECRET, users[name]))
      await both((peer) => expect.poll(() => peer.devices()).toMatchObject([{ isCurrent: true }]))
      const [bobsEntry, adasEntry] = await Promise.all([
        ada.findUser(users.bob),
        bob.findUser(users.ada),
      ])
      expect([adasEntry.id, bobsEntry.id]).toEqual(ids)
      expect(adasEntry.safetyNumber).toBe(bobsEntry.safetyNumber)
    })

    it('waypost/users derives the same identity from a recovery phrase on both sides', async () => {
      const phrase = await ada.createRecoveryPhrase()
      const [here, there] = await both((peer) => peer.recover(edge, unique('recovered'), phrase))
      expect(here).toBe(there)
    })

    it('keeps its identity and its documents over a reload, and gets the mail that waited', async () => {
      await reconnect()
      const document = unique('document')
      await ada.openDocument(document)
      await ada.write('before', 'the reload')
      await expect.poll(() => ada.saved()).toBe('edge')
      await exchangeMail()
      await ada.reload()
      expect(await bob.mail('while you were away', adaId)).toBe('mailbox')
      expect(await ada.connect(edge, identity.ada)).toBe(adaId)
      await receives(ada, 'mail: while you were away')
      await ada.openDocument(document)
      await expect.poll(() => ada.read()).toEqual({ before: 'the reload' })
      await exchangeMail()
    })

    it('gets a message exactly once that was sent while it was suspended', async () => {
      await meet()
      await chat()
      const resume = ada.suspend()
      const reply = bob.request('are you there?')

      // This is the length of the suspension. It is shorter than the 30 s after which the edge
      // would remove Ada from the room.
      await new Promise((resolve) => setTimeout(resolve, 2_000))
      resume()
      expect(await reply).toBe('ada got are you there?')
      await chat()
      expect((await ada.received()).filter((line) => line === 'chat: are you there?')).toHaveLength(
        1,
      )
    })

    if (isBrowser(platform)) {
      describe('in a page', () => {
        const browser: BrowserName = platform
        const page = () => ada as PagePeer

        it('waypost/react renders the peers of a room', async () => {
          const roomName = unique('room')
          await bob.join(roomName, 'bob')
          await page().render(edge, roomName)
          await expect.poll(() => page().rendered()).toBe('With bob')
          await expect.poll(() => bob.peers()).toEqual(['React'])
        })

        /**
         * Leaves a page that is in a room and has exchanged mail, runs `visit` on the next page,
         * and presses the Back button.
         */
        async function comesBack(
          visit: () => Promise<unknown>,
          cachingBrowsers: readonly BrowserName[],
        ) {
          await Promise.all([ada.reload(), bob.close()])
          await bob.connect(edge, identity.bob)

          // Chromium does not cache a page that has a WebRTC connection.
          await ada.connect(edge, identity.ada, { relayOnly: true })
          await exchangeMail()
          const roomName = await meet()
          await page().tab.goto(`${platforms.app.url}next`)
          await expect.poll(() => bob.peers()).toEqual([])
          await visit()
          await page().tab.back()
          const isRestored = await page().isRestored()

          // Without this check, a change in a browser could turn the test into one of a plain
          // reload.
          if (cachingBrowsers.includes(browser)) {
            expect(isRestored, await page().whyNotRestored()).toBe(true)
          }

          if (!isRestored) {
            await ada.connect(edge, identity.ada)
            await ada.join(roomName, 'ada')
          }

          await expect.poll(() => both((peer) => peer.peers())).toEqual([['bob'], ['ada']])
          await chat()

          // Bob's new client shares no room with Ada, so their mail takes the mailboxes.
          await bob.close()
          await bob.connect(edge, identity.bob)
          expect(await exchangeMail()).toEqual(['mailbox', 'mailbox'])
        }

        // Firefox does not cache a page with an open client, so there the Back button always loads
        // the page again.
        it('leaves its room with a link, and is in it again after the Back button', () =>
          comesBack(async () => {}, ['Chromium', 'WebKit']))

        // The next page advances the mail keys, and if the cached page went on with its old ones,
        // all later mail would be lost. Chromium evicts the cached page when the next page posts to
        // the BroadcastChannel that they share.
        it('loses no mail after the Back button if the next page has used the same identity', async () => {
          await comesBack(async () => {
            await ada.connect(edge, identity.ada)
            await exchangeMail()
          }, ['WebKit'])
          await ada.reload()
          await ada.connect(edge, identity.ada)
          await exchangeMail()
        })

        if (browser === 'Chromium') {
          it('hands its mail over to a second tab while it is frozen, and works again afterwards', async () => {
            await reconnect()
            await exchangeMail()
            {
              await using second = await platforms.openPage(browser)
              await second.connect(edge, identity.ada)
              const resume = await page().tab.freeze()

              try {
                await exchangeMail(second)
              } finally {
                await resume()
              }

              expect(await second.errors()).toEqual([])
            }

            await exchangeMail()
          })
        }
      })
    } else {
      describe('in a process', () => {
        const runtime: RuntimeName = platform
        const process = () => ada as ProcessPeer

        it('waypost/react renders on a server without joining', async () => {
          expect(await process().renderToString(edge, 'lobby')).toBe('<p>Joining</p>')
        })

        it('waypost/experimental/peer stays in a room and a topic', async () => {
          const name = unique('kept')
          const id = await process().startPeer(edge, name)
          await expect.poll(() => process().peerTasks()).toEqual(['room active', 'topic active'])
          await bob.join(name, 'bob')
          await expect.poll(() => bob.link(id)).toBeDefined()
          await process().closePeer()
        })

        it('waypost/test starts an edge, at which the client of `waypost` chats by relay', async () => {
          await using own = await platforms.openProcess(runtime)
          const url = await own.startEdge({})
          await both((peer) => peer.close())
          await both((peer) => peer.connect(url, unique('guest'), { isPortable: true }))
          await meet()
          await chat()
          await both((peer) => peer.close())
          await own.closeEdges()
        })
      })
    }
  })
}
