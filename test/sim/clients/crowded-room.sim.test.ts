// What a room of 30 costs. For larger ones, use `npm run test:long -- core --crowded-room 300`.

import { expect, it } from 'vitest'
import { CrowdedRoom, measureRoom } from './crowded-room.ts'

it('fills a room, admits newcomers and survives a restart within the goals', async () => {
  expect(await measureRoom(30)).toEqual([])
})

it('slows down under overload, but loses nothing and does not multiply its traffic', async () => {
  const usual = await (await CrowdedRoom.create()).fill(30)

  const overloaded = await CrowdedRoom.create(300)
  const { bytes } = await overloaded.fill(30)
  await overloaded.talk()

  expect(overloaded.problems).toEqual([])
  expect(overloaded.missedEvents).toBe(0)
  expect(bytes).toBeLessThanOrEqual(3 * usual.bytes)
})

it('does not let unreliable broadcasts hold up reliable ones', async () => {
  const room = await CrowdedRoom.create()
  await room.fill(15)

  expect(await room.talkDuringFlood()).toBeLessThan(500)
  expect(room.unreliableMessages).toBeGreaterThan(15 * 14 * 20)
  expect([room.problems, room.missedEvents]).toEqual([[], 0])
})
