// Tests in workerd that a room hibernates while its members talk over real direct links.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { connectInNode } from '../../support/clients/node-client.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

/** Members ping three times within this, so a short one shows sooner that they do not sweep. */
const PRESENCE_TIMEOUT_MS = 3_000

it('a room of two direct peers hibernates, and then works', async () => {
  await using edge = await startCloudEdge({
    vars: { PRESENCE_TIMEOUT_MS },
  })
  await using ada = await connectInNode(edge.url)
  await using bob = await connectInNode(edge.url)
  const atAda = await ada.room('lobby').ready
  const atBob = await bob.room('lobby').ready
  atBob.channel('echo').on('message', (message) => message)
  await expect.poll(() => atAda.peers[0]?.via).toBe('direct')

  // The first report and the first sweep still wake the room, so we may need several attempts.
  async function chatWhileHibernated() {
    await edge.evict('SignalingRoom')
    await edge.resetMeters()
    const reply = await atAda.channel('echo').request('hello', { to: bob.id })
    await sleep(1.5 * PRESENCE_TIMEOUT_MS)

    const { socketMessages, by } = await edge.meters()

    // A room that was too busy to be evicted counts no wake-up either, but is still running.
    const running = await edge.evict('SignalingRoom')
    return { reply, socketMessages, wakeUps: by.wakeUps.SignalingRoom ?? 0, running }
  }

  await expect
    .poll(chatWhileHibernated, { timeout: 40_000 })
    .toEqual({ reply: 'hello', socketMessages: 0, wakeUps: 0, running: 0 })

  await using cy = await connectInNode(edge.url, { relayOnly: true })
  const atCy = await cy.room('lobby').ready
  expect(await atCy.channel('echo').request('hi', { to: bob.id })).toBe('hi')
  expect((await edge.meters()).by.wakeUps.SignalingRoom).toBe(1)

  await atBob.close()
  await expect.poll(() => atAda.peers.map(({ id }) => id)).toEqual([cy.id])
})
