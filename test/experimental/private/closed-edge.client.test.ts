// Tests private routes on a closed edge, with real encryption.

import { expect, it, onTestFinished, vi } from 'vitest'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { requestEdge } from '../../../client/experimental/private/requests.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const TOKEN_SECRET = 'a-token-secret-of-tests-and-of-nothing-else'

it('lists hops and opens mailboxes only for users with a token', async () => {
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET, PRIVATE_TICK_MS: 300 } })
  onTestFinished(() => edge.stop())
  const token = () => createToken(TOKEN_SECRET, { userId: 'ada', rooms: ['lobby'] })
  const open = async (hop: 'entry' | 'delivery') =>
    openPrivateRoutes(await openClient(edge.url, { token }), { hop }).ready
  const [entry] = await Promise.all([open('entry'), open('delivery')])
  await expect.poll(entry.status, { timeout: 90_000 }).toMatchObject({ hops: 2 })
  expect(await entry.address({ timeoutMs: 90_000 })).toHaveLength(1_798)
  await expect.poll(entry.status, { timeout: 90_000 }).toMatchObject({ hops: 2, users: 1 })
  expect((await fetch(`${edge.url}/v1/private/hops`)).status).toBe(401)
  expect(
    await codeOf(openClient(edge.url).then((waypost) => openPrivateRoutes(waypost).ready)),
  ).toBe('not-allowed')
})

it('stops requesting tokens in the background once the edge rejects them, until the routes are reopened', async () => {
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET, PRIVATE_TICK_MS: 300 } })
  onTestFinished(() => edge.stop())
  let secret = 'x'.repeat(32)
  const token = vi.fn(() => createToken(secret, {}))
  const waypost = await openClient(edge.url, { token })
  const host = getFeatureHost(waypost, 'private')
  const poll = async (round: number) => [
    await codeOf(requestEdge(host, `hops?since=${round}`, host.signal)),
    await codeOf(requestEdge(host, 'mailbox', host.signal, {})),
  ]
  expect(await poll(1)).toEqual(['not-allowed', 'not-allowed'])
  token.mockClear()
  expect(await poll(2)).toEqual(['not-allowed', 'not-allowed'])
  expect(token).not.toHaveBeenCalled()
  secret = TOKEN_SECRET
  await (await openPrivateRoutes(waypost, { hop: false }).ready).close()
})
