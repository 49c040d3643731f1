// Tests that no socket sends or receives anything once its lease has ended. Only the edge's clock
// jumps, so the client neither renews nor closes by itself, just like one that has been modified.
// The sockets come from /openapi.json, so a new socket route fails this test until it is listed.

import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openPrivateDocument, watchDocuments } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { KEEP_ALIVE_PONG } from '../../../protocol/core/wire/frame-registry.ts'
import { tryDecode } from '../../../protocol/core/wire/frames.ts'
import { HOP_RECORD_BYTES } from '../../../protocol/experimental/private/crypto/hop-record.ts'
import { body, saved } from '../../features/documents/helpers.ts'
import { codeOf, newRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

/** Eve's token and her leases end after this time. Ada's last for ten minutes. */
const LEASE_MS = 60_000

let edge: TestEdge

interface Pair {
  readonly eve: ReadyWaypost
  readonly ada: ReadyWaypost
  readonly name: string
}

interface Scene {
  /** Has Eve send something. By default she sends a byte to which the object would object. */
  send?(): unknown
  /** Makes the object send something to Eve. */
  receive(): unknown
  /** Resolves to true if what Eve has sent has had an effect. */
  hasEffect?(): Promise<boolean>
}

const SCENES = {
  async '/v1/rooms/{room}'({ eve, ada, name }) {
    const [hers, his] = [await eve.room(name).ready, await ada.room(name).ready]
    await expect.poll(() => [hers.peers.length, his.peers.length]).toEqual([1, 1])
    const received: unknown[] = []
    his.channel('chat').on('message', (message) => void received.push(message))
    await hers.channel('chat').send('in time', { to: ada.id })

    return {
      send: () => codeOf(hers.channel('chat').send('late', { to: ada.id })),
      receive: () => his.updatePresence({ isHere: true }),
      hasEffect: async () => received.includes('late'),
    }
  },
  async '/v1/topics/{room}'({ eve, ada, name }) {
    const [hers, his] = [await openTopic(eve, name).ready, await openTopic(ada, name).ready]
    const received: unknown[] = []
    his.on('message', (message) => void received.push(message))
    await hers.send('in time')

    return {
      send: () => codeOf(hers.send('late')),
      receive: () => codeOf(his.send('news')),
      hasEffect: () => his.send('after').then(() => received.includes('late')),
    }
  },
  async '/v1/documents/{id}'({ eve, ada, name }) {
    const his = await openPrivateDocument(ada, name).ready
    const hers = await openPrivateDocument(eve, await his.members.invite('write')).ready

    return {
      send: () => body(hers).insert(0, 'late'),
      receive: () => body(his).insert(0, 'news'),
      async hasEffect() {
        body(his).insert(0, 'after')
        await saved(his)
        return body(his).toString().includes('late')
      },
    }
  },
  async '/v1/agreements/{room}'({ eve, ada, name }) {
    const options = { members: [ada.id] }
    const his = await openAgreement(await ada.room(name).ready, options).ready
    await openAgreement(await eve.room(name).ready, options).ready

    return { receive: () => his.propose('news', true) }
  },
  async '/v1/mailboxes/{id}'({ eve, ada }) {
    await expect.poll(() => reportOf(eve).mail?.state).toBe('open')
    return { receive: () => ada.channel('mail').send('news', { to: eve.id }) }
  },
  async '/v1/private/notices'({ eve, ada }) {
    const opened = Promise.withResolvers<unknown>()
    const socket = getFeatureHost(eve, 'test').edge.createSocket({
      path: 'v1/private/notices',
      onMessage: opened.resolve,
      onLost() {},
      onEnd: opened.reject,
    })
    socket.start()
    onTestFinished(() => socket.close())
    await opened.promise

    return {
      // While the directory lists a hop, its alarm sends a notice in each round.
      async receive() {
        const hop = { users: 5, records: [toBase64url(new Uint8Array(HOP_RECORD_BYTES))] }
        const request = { method: 'POST', body: JSON.stringify(hop) }
        await getFeatureHost(ada, 'test').edge.fetch('v1/private/hops', request)
        await edge.advance(LEASE_MS)
      },
    }
  },
  // These clients have no lease, but lose their socket when their token expires. That is tested in
  // test/support/edge/compat-rules.ts.
  '/compat/peerjs/peerjs': undefined,
  '/compat/tracker': undefined,
  '/compat/y-webrtc': undefined,
} satisfies Record<string, ((pair: Pair) => Promise<Scene>) | undefined>

beforeEach(async () => {
  edge = await startCloudEdge({
    cloud: { latencyMs: 0 },
    vars: { TOKEN_SECRET, AGREEMENT_ROOMS: '*', FEATURES: '*' },
  })
  return () => edge[Symbol.asyncDispose]()
})

/** Returns the sockets that clients open from now on. */
function watchSockets(): WebSocket[] {
  const sockets: WebSocket[] = []
  class WatchedSocket extends WebSocket {
    constructor(...args: ConstructorParameters<typeof WebSocket>) {
      super(...args)
      sockets.push(this)
    }
  }

  vi.stubGlobal('WebSocket', WatchedSocket)
  onTestFinished(() => void vi.unstubAllGlobals())
  return sockets
}

/** Opens the scene, and lets Eve's lease end. `frames` names what her socket gets from then on. */
async function outliveLease(path: string, open: (pair: Pair) => Promise<Scene>) {
  const sockets = watchSockets()
  const evesUrl = edge.urlFrom('203.0.113.66')
  const access = { expiresAt: new Date(Date.now() + LEASE_MS) }
  const eve = await openUser(evesUrl, newUser('eve'), 1, { access })
  const ada = await openUser(edge.url, newUser('ada'))
  const scene = await open({ eve, ada, name: newRoom() })

  const routeUrl = evesUrl.replace('http', 'ws') + path.replace(/\{.*/, '')
  const socket = sockets.findLast(({ url }) => url.startsWith(routeUrl)) as WebSocket
  await edge.advance(LEASE_MS + 1_000)
  expect(socket.readyState).toBe(WebSocket.OPEN)

  const frames: string[] = []
  socket.addEventListener('message', ({ data }) => {
    if (data !== KEEP_ALIVE_PONG) {
      const frame = typeof data === 'string' ? undefined : tryDecode(new Uint8Array(data))
      frames.push(frame?.kind === 'refusal' ? frame.code : 'something else')
    }
  })

  return { ...scene, socket, frames }
}

it('covers every socket route of the edge', async () => {
  const { paths } = await (await fetch(`${edge.url}/openapi.json`)).json()
  const routes = Object.keys(paths).filter((path) => 101 in (paths[path].get?.responses ?? {}))

  expect(routes.sort()).toEqual(Object.keys(SCENES).sort())
})

const leased = Object.entries(SCENES).flatMap(([path, open]) => (open ? [{ path, open }] : []))

describe.each(leased)('after its lease, a socket at $path', ({ path, open }) => {
  it('cannot send', async () => {
    const { socket, frames, send, hasEffect } = await outliveLease(path, open)

    void (send ? send() : socket.send(Uint8Array.of(255)))

    await expect.poll(() => frames).toEqual(['lease-ended'])
    expect(await hasEffect?.()).toBeFalsy()
  })

  it('receives nothing', async () => {
    const { frames, receive } = await outliveLease(path, open)

    await receive()

    await expect.poll(() => frames).toEqual(['lease-ended'])
  })
})

it('after its lease, a socket receives nothing that a call of the Worker causes', async () => {
  const { frames, receive } = await outliveLease(
    '/v1/documents/{id}',
    async ({ eve, ada, name }) => {
      const his = await openPrivateDocument(ada, name).ready
      await new Promise((resolve) => onTestFinished(watchDocuments(eve, resolve)))

      return { receive: () => his.members.add(eve.id, 'read') }
    },
  )

  await receive()

  await expect.poll(() => frames).toEqual(['lease-ended'])
})
