// The DHT at an edge that requires tokens.

import { expect, it, onTestFinished } from 'vitest'
import { openDht } from '../../client/dht/index.ts'
import { codeOf, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, withAccess } from '../support/tokens.ts'

it('closed edge: serves the DHT only to users with the right', async () => {
  const edge = await LocalEdge.start({ vars: CLOSED })
  onTestFinished(() => edge.stop())
  const dhtWith = async (right: 'dht' | 'join') =>
    openDht(await openClient(edge.url, withAccess({ rights: [right] })))
  const [writer, reader, outsider] = [await dhtWith('dht'), await dhtWith('dht'), await dhtWith('join')]
  const cid = await writer.put(Uint8Array.of(1, 2, 3))
  expect([...(await reader.get(cid))]).toEqual([1, 2, 3])
  expect(await codeOf(outsider.get(cid))).toBe('not-allowed')
  expect(await codeOf(outsider.put(Uint8Array.of(4)))).toBe('not-allowed')
  expect(await (await fetch(`${edge.url}/v1/bootstrap?peers=1`)).json()).not.toHaveProperty('peers')
})
