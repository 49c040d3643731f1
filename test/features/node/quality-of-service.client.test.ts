// Tests the options that need real direct links: confirmations in topics, critical messages on two
// paths, and numbered datagrams.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openTopic } from '../../../client/features/topics/index.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { areDirect, openNode } from './peers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

const open = () => openNode(edge.url, { webrtc: false })

it('resolves a topic message once three subscribers have confirmed it, and times out if too few do', {
  timeout: 180_000,
}, async () => {
  const name = newRoom()
  const waypost = await open()
  const publisher = await openTopic(waypost, name).ready
  const inboxes: unknown[][] = [[], [], []]
  for (const inbox of inboxes) {
    ;(await openTopic(await open(), name).ready).on('message', (text) => inbox.push(text))
  }

  // Only neighbours can confirm. On a loaded machine, a first attempt to link can fail, and the
  // next one follows a backoff.
  const neighbours = () => waypost.status().links.filter(({ via }) => via === 'direct').length
  await expect.poll(neighbours, { timeout: 120_000 }).toBe(3)
  await publisher.send('block 1', { confirmations: 3 })
  expect(inboxes).toEqual(Array(3).fill(['block 1']))
  await expect(
    publisher.send('block 2', { confirmations: 4, timeoutMs: 1_500 }),
  ).rejects.toMatchObject({
    code: 'timeout',
  })

  await publisher.send('block 3', { confirmations: 3 })
  expect(inboxes).toEqual(Array(3).fill(['block 1', 'block 2', 'block 3']))
  await expect(publisher.send('', { confirmations: 1.5 })).rejects.toThrow('must be a whole number')
  await expect(publisher.send('', { confirmations: 1, reliable: false })).rejects.toThrow(
    'unreliable',
  )
})

it('sends a critical message over both paths and delivers it once, and delivers datagrams on the direct path', async () => {
  const [name, ada, bob] = [newRoom(), await open(), await open()]
  const [from, to] = [
    (await ada.room(name).ready).channel('alarm'),
    (await bob.room(name).ready).channel('alarm'),
  ]
  const received: unknown[] = []
  to.on('message', (text) => void received.push(text))
  await areDirect('tcp', ada, bob)

  const fire = 'fire'.repeat(10_000)
  const { counts } = peeringOf(bob).links
  const before = counts.receivedBytes
  await from.send(fire, { priority: 'critical', to: bob.id })
  await expect.poll(() => counts.receivedBytes - before).toBeGreaterThan(2 * fire.length)

  await from.send('position', { reliable: false })
  await expect.poll(() => received).toEqual([fire, 'position'])
})
