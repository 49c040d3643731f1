// What a room of 30 costs. For larger ones, use `npm run test:long -- core --crowded-room 300`.

import { expect, it } from 'vitest'
import { CrowdedRoom, measureOverload, measureRoom } from './crowded-room.ts'

it('fills a room, admits newcomers and survives a restart within the goals', async () => {
  expect(await measureRoom(30)).toEqual([])
})

it('slows down under overload, but loses nothing and does not multiply its traffic', async () => {
  expect((await measureOverload(30)).faults).toEqual([])
})

it('sends to each member over a slow uplink without repeating its cards and keys', async () => {
  const room = await CrowdedRoom.create()
  await room.fill(40)

  // Each member needs about 7,000 bytes, and repeating even the smallest handshake message would
  // add 1,259.
  expect(await room.addressEveryone(25_000)).toBeLessThan(8_000)
  expect(room.problems).toEqual([])
})

it('does not let unreliable broadcasts hold up reliable ones', async () => {
  const room = await CrowdedRoom.create()
  await room.fill(15)

  expect(await room.talkDuringFlood()).toBeLessThan(500)
  expect(room.unreliableMessages).toBeGreaterThan(15 * 14 * 20)
  expect([room.problems, room.missedEvents]).toEqual([[], 0])
})
