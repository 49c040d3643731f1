// Tests the DHT on devices whose date is wrong, against a real edge whose date is right.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { shiftClock } from '../support/time/frozen-clock.ts'
import { openPeer } from './clients.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
afterEach(() => void vi.restoreAllMocks())

it.each([1, -1])(
  'names and providers work on a device whose date is off by %i day',
  async (days) => {
    shiftClock(days * DAY_MS)
    const [ada, bob] = [await openPeer(edge.url), await openPeer(edge.url)]
    const { expiresAt } = await ada.dht.publish('home', 'here', { ttlMs: HOUR_MS })
    expect(Math.abs(expiresAt - (Date.now() - days * DAY_MS) - HOUR_MS)).toBeLessThan(HOUR_MS / 10)
    expect(await bob.dht.resolve(ada.id, 'home')).toMatchObject({ value: 'here' })
    await ada.dht.register(`hosts ${days}`, { ttlMs: HOUR_MS })
    expect(await bob.dht.discover(`hosts ${days}`)).toMatchObject([{ peer: ada.id }])
  },
)

it.each([1, -1])('names keep working when the date is changed by %i day', async (days) => {
  const ada = await openPeer(edge.url)
  await ada.dht.publish('home', 'here', { ttlMs: HOUR_MS })
  shiftClock(days * DAY_MS)
  await ada.dht.publish('home', 'there', { ttlMs: HOUR_MS })
  expect(await ada.dht.resolve(ada.id, 'home')).toMatchObject({ value: 'there' })
})

it.each([
  [10, /the clock of this device is 240 hours ahead of the edge's/],
  [-10, /the clock of this device is 240 hours behind the edge's/],
])(
  'reports the clock as the cause of errors while the date is off by %i days, until it is corrected',
  async (days, problem) => {
    const ada = await openPeer(edge.url)
    await ada.dht.publish('home', 'here', { ttlMs: HOUR_MS })
    await ada.waypost.close()
    shiftClock(days * DAY_MS)
    const bob = await openPeer(edge.url)
    await expect(bob.dht.publish('home', 'there', { ttlMs: HOUR_MS })).rejects.toThrow(problem)
    await expect(bob.dht.resolve(ada.id, 'home')).rejects.toThrow(problem)
    shiftClock(0)
    expect(await bob.dht.resolve(ada.id, 'home')).toMatchObject({ value: 'here' })
  },
)
