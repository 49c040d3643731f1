// Measures what the blacklist costs and how soon a ban takes effect. The edge runs in its
// production-like mode, where each request may reach a new isolate.

import { expect, it } from 'vitest'
import type { TestEdge } from '../../../../cli/test-edge.ts'
import type { ReadyRoom } from '../../../../client/index.ts'
import {
  LONG_COPY_AGE_MS,
  SHORT_COPY_AGE_MS,
} from '../../../../protocol/features/admin/blacklist/limits.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../../support/servers/cloud-edge.ts'

const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' }
const start = () => startCloudEdge({ cloud: { requestsPerIsolate: 1, latencyMs: 50 } })
const peerOf = (edge: TestEdge) => openClient(edge.url, { relayOnly: true })
const fetches = async (edge: TestEdge) =>
  (await edge.meters()).by.calls['ServiceObject#blacklist.getListIfChanged'] ?? 0

async function ban(edge: TestEdge, id: string): Promise<void> {
  const body = JSON.stringify({ id, reason: 'admin' })
  expect(
    (await fetch(`${edge.url}/network/blacklist`, { method: 'POST', headers, body })).status,
  ).toBe(201)
}

let updates = 0

/** Sends a presence update through the room, and waits until it has arrived. */
async function relay(from: ReadyRoom, to: ReadyRoom): Promise<void> {
  const presence = { update: ++updates }
  from.updatePresence(presence)
  await expect.poll(() => to.peers[0]?.presence, { interval: 10 }).toEqual(presence)
}

it('a join waits for only one object call even in a fresh isolate, and several joins share one fetch of the blacklist', async () => {
  await using edge = await start()
  for (let peers = 0; peers < 3; peers++) {
    await (await peerOf(edge)).room('lobby').ready
  }

  const chains = (await edge.requests()).flatMap(({ chain }) => (chain.length > 0 ? [chain] : []))
  expect(chains).toEqual(Array(3).fill(['SignalingRoom.fetch']))
  expect(await fetches(edge)).toBe(1)
})

it('a quiet room fetches the blacklist once every five minutes', async () => {
  await using edge = await start()
  const ada = await (await peerOf(edge)).room('lobby').ready
  await edge.advance(SHORT_COPY_AGE_MS)
  const bob = await (await peerOf(edge)).room('lobby').ready
  await expect.poll(() => ada.peers.length).toBe(1)
  await relay(ada, bob)
  await edge.resetMeters()

  for (let ms = 0; ms <= 2 * LONG_COPY_AGE_MS; ms += SHORT_COPY_AGE_MS) {
    await edge.advance(SHORT_COPY_AGE_MS)
    await relay(ada, bob)
    await relay(bob, ada)
  }

  expect(await fetches(edge)).toBe(2)
})

it('a banned peer that joins a room before the room learns of the ban is removed, even if it sends nothing', async () => {
  await using edge = await start()
  const mallory = await peerOf(edge)
  await ban(edge, mallory.id)

  // The removal can arrive before the room is ready, so the test must not wait for that.
  const room = mallory.room('lobby')
  await expect.poll(() => room.state).toBe('closed')
  expect(room.error).toMatchObject({ code: 'not-allowed' })
  await expect(mallory.room('lobby').ready).rejects.toMatchObject({ code: 'not-allowed' })
})

it('a peer that is banned just after a room has fetched the list cannot stay in that room', async () => {
  await using edge = await start()
  await (await peerOf(edge)).room('lobby').ready
  const mallory = await peerOf(edge)
  await ban(edge, mallory.id)

  const room = mallory.room('lobby')
  await expect.poll(() => room.state).toBe('closed')
})

it('a banned peer is removed from its room immediately, even if nobody sends anything', async () => {
  await using edge = await start()
  const mallory = await peerOf(edge)
  const [ada, room] = [
    await (await peerOf(edge)).room('lobby').ready,
    await mallory.room('lobby').ready,
  ]
  await expect.poll(() => ada.peers.length).toBe(1)
  await ban(edge, mallory.id)
  await expect.poll(() => [room.state, ada.peers.length]).toEqual(['closed', 0])
})
