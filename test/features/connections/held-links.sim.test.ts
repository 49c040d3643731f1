// Tests how the pool affects the lifetime and the pings of links, with whole clients.

import { beforeAll, expect, it } from 'vitest'
import type { hold } from '../../../client/features/connections/index.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { LinkScene } from '../../sim/clients/link-scene.ts'

let newScene: () => LinkScene<{ hold: typeof hold }>

beforeAll(async () => {
  newScene = await LinkScene.compile('client/features/connections/index.ts')
})

it('keeps a link after its last room until the side that holds it lets go', async () => {
  const scene = newScene()
  const [ada, bob] = await scene.pair()
  const link = await scene.run(ada, () => scene.product.hold(ada.waypost, bob.waypost.id))

  await scene.run(bob, () => bob.room.close())
  await scene.wait(5 * DEPARTED_GRACE_MS)
  expect(link.state).toBe('up')

  await scene.run(ada, () => link.release())
  await scene.wait(DEPARTED_GRACE_MS + 1_000)
  expect([await scene.linksOf(ada), await scene.linksOf(bob)]).toEqual([[], []])
})

it('trusts a link that was idle, and suspects a silent peer in time once it is held', async () => {
  const scene = newScene()
  const [ada, bob] = await scene.pair()
  await scene.wait(55_000)

  const link = await scene.run(ada, () => scene.product.hold(ada.waypost, bob.waypost.id))
  expect(link.state).toBe('up')

  await scene.wait(60_000)
  bob.page.sleep(20_000, false)
  await scene.wait(5_100)
  expect(link.state).toBe('suspected')
})
