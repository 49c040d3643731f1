// Tests how soon a direct connection is used, and how a broken one is replaced.

import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { SPARE_CONNECTION_MS } from '../../../../protocol/core/webrtc/negotiation/limits.ts'
import { LinkScene } from '../link-scene.ts'
import {
  createdPeerConnections,
  type FakePeerConnection,
  openPeerConnections,
} from '../platform/webrtc.ts'

let newScene: () => LinkScene
let scene: LinkScene

beforeAll(async () => {
  newScene = await LinkScene.compile()
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => {
  vi.restoreAllMocks()
  expect(scene.problems).toEqual([])
})

/** Two members of a room, whose ICE needs at least `iceMs`. */
async function connectingPair(iceMs: number) {
  const ada = await scene.join(await scene.connect())
  const visitor = await scene.connect()
  const untilMs = scene.world.nowMs + iceMs
  ada.page.directCutUntilMs.set(visitor.page, untilMs)
  visitor.page.directCutUntilMs.set(ada.page, untilMs)

  const bob = await scene.join(visitor)
  await scene.until(() => openPeerConnections(bob.page)[0]?.peer !== undefined)
  return { ada, bob, connection: openPeerConnections(bob.page)[0] as FakePeerConnection }
}

describe('a direct connection', () => {
  it.each([300, 5_000])('is used as soon as it opens, after %i ms of ICE', async (iceMs) => {
    const { ada, bob, connection } = await connectingPair(iceMs)

    await scene.until(() => connection.connectionState === 'connected')

    expect(bob.room.peers[0]?.via).toBe('direct')
    await scene.wait(10)
    expect(ada.room.peers[0]?.via).toBe('direct')
  })

  it('is replaced after it has been cut off, and no message is lost meanwhile', async () => {
    const [ada, bob] = await scene.pair()
    const [first] = openPeerConnections(bob.page)
    const received: unknown[] = []
    await scene.run(bob, () => bob.room.channel('chat').on('message', (n) => void received.push(n)))

    const untilMs = scene.world.nowMs + 12_000
    ada.page.directCutUntilMs.set(bob.page, untilMs)
    bob.page.directCutUntilMs.set(ada.page, untilMs)

    const sent = Array.from({ length: 20 }, (_, n) => n)
    for (const n of sent) {
      await scene.run(ada, () => ada.room.channel('chat').send(n, { to: bob.waypost.id }))
      await scene.wait(1_000)
    }

    expect(received).toEqual(sent)
    expect(first?.connectionState).toBe('closed')
    expect([ada, bob].map(({ room }) => room.peers[0]?.via)).toEqual(['direct', 'direct'])
    expect(createdPeerConnections(bob.page)).toBe(2)
  })

  it('does not delay the first message if UDP is blocked', async () => {
    async function firstMessageMs(relayOnly: boolean): Promise<number> {
      scene = newScene()
      const ada = await scene.join(await scene.connect())
      const visitor = await scene.connect({ relayOnly })
      ada.page.directCutUntilMs.set(visitor.page, scene.world.nowMs + 600_000)
      visitor.page.directCutUntilMs.set(ada.page, scene.world.nowMs + 600_000)

      const { room } = await scene.join(visitor)
      await scene.run(visitor, () => room.channel('chat').send('hello', { to: ada.waypost.id }))
      return scene.world.nowMs
    }

    expect(await firstMessageMs(false)).toBe(await firstMessageMs(true))
  })
})

describe('the connection that is prepared during the first join', () => {
  it('is the only one until the first peer is connected', async () => {
    const { ada, bob } = await connectingPair(500)
    await scene.wait(200)

    expect([ada, bob].map(({ page }) => createdPeerConnections(page))).toEqual([1, 1])
  })

  it('is closed if no peer comes', async () => {
    const { page } = await scene.join(await scene.connect())
    await scene.wait(100)
    expect(openPeerConnections(page)).toHaveLength(1)

    await scene.wait(SPARE_CONNECTION_MS)
    expect(openPeerConnections(page)).toEqual([])
  })

  it('is closed with its client', async () => {
    const ada = await scene.join(await scene.connect())

    await scene.run(ada, () => ada.waypost.close())

    expect(openPeerConnections(ada.page)).toEqual([])
  })

  it('does not exist with relayOnly, even after a peer has made an offer', async () => {
    const { page } = await scene.join(await scene.connect({ relayOnly: true }))
    await scene.join(await scene.connect())
    await scene.wait(5_000)

    expect(createdPeerConnections(page)).toBe(0)
  })
})
