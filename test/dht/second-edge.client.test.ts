// Tests that the DHT stays at the first edge while rooms fail over to the second.

import { expect, it, onTestFinished } from 'vitest'
import { openDht } from '../../client/dht/index.ts'
import { codeOf, newRoom, openClient } from '../support/clients/clients.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

it('neither denies nor confirms a record while the first edge is down', async () => {
  const [first, second] = await Promise.all([LocalEdge.start(), LocalEdge.start()])
  onTestFinished(async () => void (await Promise.all([first.stop(), second.stop()])))

  const content = Uint8Array.of(1)
  const cid = await openDht(await openClient(first.url), { mesh: false }).put(content)
  await first.kill()

  const waypost = await openClient([first.url, second.url])
  await waypost.room(newRoom()).ready
  const dht = openDht(waypost, { mesh: false })

  const calls = [dht.get(cid), dht.put(Uint8Array.of(2)), dht.publish('profile', content)]
  expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => 'edge-unreachable'))

  await first.up()
  await expect.poll(() => dht.get(cid)).toEqual(content)
})
