// The reports of real clients in the metrics of a deployment.

import { expect, it } from 'vitest'
import { codeOf, openRoom } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'

it('metrics: show the links, errors and time without an edge of real clients', {
  tags: ['slow'],
}, async () => {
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
    expect(await codeOf(rooms[0]?.channel('chat').send(new Uint8Array(2 ** 25)) as Promise<unknown>)).toBe(
      'too-large',
    )
    await soon(async () => (await metrics()).clientErrors).toContainEqual({ name: 'too-large', count: 1 })
    await edge.kill()
    await expect.poll(() => clients[0]?.status().online).toBe(false)
    await edge.up()
    await soon(async () => (await metrics()).regions[0].availability).toBeLessThan(1)
  } finally {
    await edge.stop()
  }
})
