// Tests the always-on peer as a hop for private routes.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { startPeer } from '../../../client/experimental/peer/index.ts'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { PeerProcess } from './peer-process.ts'

it('runs as a listed hop with --hop-layer, serves a user, and exits cleanly', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-hop-'))
  const edge = await LocalEdge.start({ vars: { ICE_SERVERS: '[]', PRIVATE_TICK_MS: 400 } })
  onTestFinished(() => edge.stop().then(() => rmSync(directory, { recursive: true })))
  await expect(startPeer(edge.url, { hop: 'exit' as 'entry' })).rejects.toThrow(
    /layer of a hop cannot be 'exit'/,
  )
  await using peer = new PeerProcess([edge.url, '--hop-layer', 'entry', '--directory', directory])
  const trustedHops = [await peer.prints(/ id (\w+)/)]
  const routes = await openPrivateRoutes(await openClient(edge.url), { hop: false, trustedHops })
    .ready
  await expect.poll(routes.status, { timeout: 90_000 }).toMatchObject({ hops: 1, users: 1 })
  await peer.prints(/hop: in the entry layer/)
  expect(await peer.stop()).toBe(0)
})
