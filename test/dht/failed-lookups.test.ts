// Tests what the balancer and the downloads do after a failure, with a stub in place of the DHT.

import { expect, it, vi } from 'vitest'
import { RoomBalancer } from '../../client/dht/balancer.ts'
import { Download, Semaphore } from '../../client/dht/content/download.ts'

it("reports a balancer's failed lookup, and does not claim that nobody is capable", async () => {
  const balancer = new RoomBalancer({
    dht: { findPeer: () => Promise.reject(new Error('the DHT is down')) },
    roomAccess: { members: [{ id: 'ada' }] },
    capability: 'gpu',
    strategy: 'round-robin',
    closed: new AbortController().signal,
  } as never)
  const room = { channel: () => ({}) } as never

  await expect(balancer.request(room, 'first')).rejects.toThrow('the DHT is down')
  await expect(balancer.request(room, 'second')).rejects.toThrow('the DHT is down')
})

it('does not start a download that has already ended', async () => {
  const findProviders = vi.fn(async () => [])
  const parts = { queries: { findProviders }, slots: new Semaphore(1) } as never
  const download = new Download(parts, { block: {} } as never, new AbortController().signal)

  download.end(new Error('another block has failed'))
  await expect(download.fetchBlock({} as never)).rejects.toThrow('another block has failed')
  expect(findProviders).not.toHaveBeenCalled()
})
