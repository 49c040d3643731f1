// Checks that reports from real clients appear in the deployment's metrics.

import { expect, it } from 'vitest'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { CLOSED } from '../../support/clients/tokens.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('the deployment metrics show the links, errors and offline time of real clients', async () => {
  const edge = await LocalEdge.start({ vars: { REPORT_EVERY_MS: 400, NETWORK_VIEW: 'open' } })
  const metrics = async () => (await fetch(`${edge.url}/network/metrics`)).json()
  const soon = <T>(read: () => Promise<T>) => expect.poll(read, { timeout: 60_000, interval: 300 })

  try {
    const { rooms, clients } = await openRoom(edge.url, [{}, {}])
    await rooms[0]?.channel('chat').send('hello', { to: clients[1]?.id as string })
    await soon(metrics).toMatchObject({
      regions: [{ availability: 1, loss: 0 }],
      pairs: [{ rttMs: expect.any(Number) }],
    })
    expect(
      await codeOf(rooms[0]?.channel('chat').send(new Uint8Array(2 ** 25)) as Promise<unknown>),
    ).toBe('too-large')
    await soon(async () => (await metrics()).clientErrors).toContainEqual({
      name: 'too-large',
      count: 1,
    })
    await edge.kill()
    await expect.poll(() => clients[0]?.status().online).toBe(false)
    await edge.up()
    await soon(async () => (await metrics()).regions[0].availability).toBeLessThan(1)
  } finally {
    await edge.stop()
  }
})

it('stops counting peers whose sockets were closed when access control was turned on', async () => {
  await using edge = await startCloudEdge({ cloud: { latencyMs: 0 } })
  const peers = async () => {
    await edge.advance(20_000) // Answers are cached for 15 seconds.
    const headers = { Authorization: `Bearer ${ADMIN_TOKEN}` }
    return (await (await fetch(`${edge.url}/network/health`, { headers })).json()).peers
  }

  const { rooms } = await openRoom(edge.url, [{}, {}])
  await expect.poll(peers).toBe(2)
  await edge.evict()
  await edge.deploy({ vars: CLOSED })
  await codeOf(rooms[0]?.channel('chat').send('hello', { timeoutMs: 5_000 }) as Promise<unknown>)
  await expect.poll(peers, { interval: 1_000, timeout: 3_000 }).toBe(0)
})
