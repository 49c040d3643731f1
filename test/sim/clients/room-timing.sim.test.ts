// Tests rooms on a device that is slow to download code, or whose clock stops while it sleeps.

import { afterEach, beforeAll, beforeEach, expect, it } from 'vitest'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { LinkScene } from './link-scene.ts'

const DOWNLOAD_MS = 5_000

let newScene: () => LinkScene
let scene: LinkScene

beforeAll(async () => {
  newScene = await LinkScene.compile()
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => expect(scene.problems).toEqual([]))

async function joinWithSlowDownload() {
  const tab = await scene.connect()
  const download = new Promise<void>((resolve) => tab.page.after(DOWNLOAD_MS, resolve))
  tab.page.downloads.set('traffic_parts_exports', download)
  return scene.join(tab)
}

it('loses no message whose sender leaves as soon as its first send has resolved', async () => {
  const [, bob] = await scene.pair()
  const received: unknown[] = []
  await scene.run(bob, () => bob.room.channel('chat').on('message', (text) => received.push(text)))

  scene.faults.inject('cut', bob.page, 2 * DOWNLOAD_MS)
  const eve = await joinWithSlowDownload()
  await scene.run(eve, () => eve.room.channel('chat').send('hello'))
  await scene.run(eve, () => eve.waypost.close())

  await scene.until(() => received.length > 0)
  expect(received).toEqual(['hello'])
})

it('lists the members of a large room when join() resolves, despite a slow download', async () => {
  for (let joined = 0; joined < SMALL_ROOM_PEERS_MAX; joined++) {
    await scene.join(await scene.connect())
  }

  const { room } = await joinWithSlowDownload()
  expect(room.peers).toHaveLength(SMALL_ROOM_PEERS_MAX)
})

it('corrects room.now() after a sleep that the socket has survived', async () => {
  const ada = await scene.join(await scene.connect())
  ada.page.sleep(20_000, true)
  await scene.wait(23_000)

  const errorMs = await scene.run(ada, () => ada.room.now() - scene.world.nowMs)
  expect(Math.abs(errorMs)).toBeLessThan(100)
})

it.each([
  { arrivesAfterMs: 200, outcome: 'sent', expected: ['hello'] },
  { arrivesAfterMs: 990, outcome: 'closed', expected: [] },
])('reports the fate of a send if the code arrives during close(): %o', async (example) => {
  const [, bob] = await scene.pair()
  const received: unknown[] = []
  await scene.run(bob, () => bob.room.channel('chat').on('message', (text) => received.push(text)))
  scene.faults.inject('cut', bob.page, 2 * DOWNLOAD_MS)

  const tab = await scene.connect()
  const download = Promise.withResolvers<void>()
  tab.page.downloads.set('traffic_parts_exports', download.promise)
  const eve = await scene.join(tab)

  const outcome = await scene.run(eve, () => {
    const sending = eve.room.channel('chat').send('hello')
    void eve.waypost.close()
    eve.page.after(example.arrivesAfterMs, download.resolve)
    return sending.then(
      () => 'sent',
      (error) => error.code,
    )
  })

  await scene.wait(30_000)
  expect({ outcome, received }).toEqual({ outcome: example.outcome, received: example.expected })
})

it('closes a room whose code is gone, but not while the device is offline', async () => {
  const tab = await scene.connect()
  const download = Promise.reject(new Error('not found'))
  download.catch(() => {}) // The client sees the failure when it asks for the code.
  tab.page.downloads.set('traffic_parts_exports', download)
  const { room } = await scene.join(tab)

  scene.faults.inject('cut', tab.page, 120_000)
  await scene.wait(120_000)
  expect(room.state).not.toBe('closed')

  await scene.wait(120_000)
  expect(room.state).toBe('closed')
  expect(room.error?.message).toContain('a part of the client did not load')

  tab.page.downloads.clear()
  const again = await scene.join(tab)
  await scene.wait(5_000)
  expect(again.room.state).toBe('connected')
})
