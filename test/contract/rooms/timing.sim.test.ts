// Tests rooms on a device that leaves at once, or whose clock stops while it sleeps.

import { afterEach, beforeAll, beforeEach, expect, it } from 'vitest'
import { LinkScene } from '../../sim/clients/link-scene.ts'

let newScene: () => LinkScene
let scene: LinkScene

beforeAll(async () => {
  newScene = await LinkScene.compile()
})
beforeEach(() => {
  scene = newScene()
})
afterEach(() => expect(scene.problems).toEqual([]))

it('loses no message whose sender leaves as soon as its first send has resolved', async () => {
  const [, bob] = await scene.pair()
  const received: unknown[] = []
  await scene.run(bob, () => bob.room.channel('chat').on('message', (text) => received.push(text)))

  scene.faults.inject('cut', bob.page, 10_000)
  const eve = await scene.join(await scene.connect())
  await scene.run(eve, () => eve.room.channel('chat').send('hello'))
  await scene.run(eve, () => eve.waypost.close())

  await scene.until(() => received.length > 0)
  expect(received).toEqual(['hello'])
})

it('lists the members of a large room when it is ready', async () => {
  for (let joined = 0; joined < 12; joined++) {
    await scene.join(await scene.connect())
  }

  const { room } = await scene.join(await scene.connect())
  expect(room.peers).toHaveLength(12)
})

it('corrects room.now() after a sleep that the socket has survived', async () => {
  const ada = await scene.join(await scene.connect())
  ada.page.sleep(20_000, true)
  await scene.wait(23_000)

  const errorMs = await scene.run(ada, () => ada.room.now() - scene.world.nowMs)
  expect(Math.abs(errorMs)).toBeLessThan(100)
})
