// Tests the DHT on an edge that requires tokens.

import { expect, it, onTestFinished, vi } from 'vitest'
import { Tokens } from '../../client/core/edge/tokens.ts'
import { openDht } from '../../client/dht/index.ts'
import { createDhtReader } from '../../client/dht/reader.ts'
import { Republisher } from '../../client/dht/republisher.ts'
import { createToken } from '../../client/features/server/index.ts'
import { codeOf, openClient } from '../support/clients/clients.ts'
import { CLOSED, TOKEN_SECRET, withAccess } from '../support/clients/tokens.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

it('serves the DHT only to users whose token grants the dht right', async () => {
  const edge = await LocalEdge.start({ vars: CLOSED })
  onTestFinished(() => edge.stop())
  const dhtWith = async (right: 'dht' | 'join') =>
    openDht(await openClient(edge.url, withAccess({ rights: [right] }))).ready
  const [writer, reader, outsider] = [
    await dhtWith('dht'),
    await dhtWith('dht'),
    await dhtWith('join'),
  ]

  const cid = await writer.put(Uint8Array.of(1, 2, 3))
  expect([...(await reader.get(cid))]).toEqual([1, 2, 3])
  expect(await codeOf(outsider.get(cid))).toBe('not-allowed')
  expect(await codeOf(outsider.put(Uint8Array.of(4)))).toBe('not-allowed')
  await expect(createDhtReader({ edge: edge.url }).get(cid)).rejects.toMatchObject({
    code: 'not-allowed',
    hint: expect.stringContaining('openDht()'),
  })
  expect(await (await fetch(`${edge.url}/v1/bootstrap?peers=1`)).json()).not.toHaveProperty('peers')
})

it('stops fetching tokens for record renewals after a token is rejected, until a call by the application succeeds', async () => {
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
  onTestFinished(() => edge.stop())
  const scheduled = vi.spyOn(Republisher.prototype, 'set')
  const fresh = vi.spyOn(Tokens.prototype, 'refresh')
  onTestFinished(() => void vi.restoreAllMocks())
  let secret = TOKEN_SECRET
  const token = vi.fn(() => createToken(secret, {}))
  const dht = await openDht(await openClient(edge.url, { token })).ready
  const use = async (region: string) => {
    await dht.announce({ region })
    await dht.put(new Uint8Array(70_000))
  }
  await use('EU')
  const renewals = [
    ...new Map(scheduled.mock.calls.map(([name, , renew]) => [name, renew])).values(),
  ]
  const renew = () => Promise.all(renewals.map((each) => codeOf(each())))
  secret = 'x'.repeat(32)

  // This simulates the expiry of the last valid token.
  await (fresh.mock.contexts[0] as Tokens).refresh()
  expect(await renew()).toEqual(['not-allowed', 'not-allowed'])
  token.mockClear()
  expect(await renew()).toEqual(['not-allowed', 'not-allowed'])
  expect(token).not.toHaveBeenCalled()
  secret = TOKEN_SECRET
  await use('NA')

  for (const each of renewals) {
    await each()
  }
})
