// Tests that the errors of the browser's WebRTC are reported, and that a closed client does not
// start to use it.

import { afterEach, expect, it, vi } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
import type { ClientParts } from '../../../client/core/client-parts.ts'
import { Links, type LinksListener } from '../../../client/core/link/links.ts'
import type { ConnectableLink } from '../../../client/core/webrtc/direct-connections.ts'
import type { Connector } from '../../../client/core/webrtc/direct-path.ts'
import type { IceServers } from '../../../client/core/webrtc/ice-servers.ts'
import { LocalNetwork } from '../../../client/core/webrtc/local-network.ts'
import { DEFAULT_PATH_INFO } from '../../../protocol/core/edge/bootstrap.ts'

afterEach(() => vi.unstubAllGlobals())

function createLinks() {
  const failures = new Failures()
  const info = { iceServers: [], paths: DEFAULT_PATH_INFO }
  // The aborted signal keeps the client from preparing a spare connection.
  const client = { failures, closed: AbortSignal.abort() }
  const edges = { client, current: { client, info, fetchInfo: async () => info } }

  const parts = { edges, failures } as unknown as ClientParts
  const links = new Links(parts, {} as LinksListener)
  const lastErrors = () => Object.values(failures.counts ?? {}).map(({ last }) => last)

  return { links, edges: parts.edges, lastErrors }
}

async function connect(links: Links) {
  const link = { isVisible: true, canSignal: true, sendSignal() {} } as unknown as ConnectableLink
  const negotiation = (await links.loadDirect())?.negotiate(link, true)
  negotiation?.dispatch({ kind: 'connect' })

  return negotiation
}

class RefusedConnection {
  constructor() {
    throw new Error('refused')
  }
}

class ConnectionWithoutOffers {
  createDataChannel = () => ({})
  getConfiguration = () => ({})
  setConfiguration() {}
  createOffer = () => Promise.reject(new Error('refused'))
  close() {}
}

it.each([
  { step: 'a connection', Connection: RefusedConnection },
  { step: 'an offer', Connection: ConnectionWithoutOffers },
])('reports why the browser could not create $step', async ({ Connection }) => {
  vi.stubGlobal('RTCPeerConnection', Connection)
  const { links, lastErrors } = createLinks()
  const negotiation = await connect(links)

  await expect.poll(() => negotiation?.status).toMatchObject({ reason: 'not-supported' })
  negotiation?.close()
  expect(lastErrors()).toEqual(['Error: refused'])
})

it('reports why the NAT could not be detected', async () => {
  const { edges, lastErrors } = createLinks()
  const servers = { requestEdgeInfo() {}, forLinks: () => [] } as unknown as IceServers
  const connector = {
    detectNat: () => Promise.reject(new Error('refused')),
  } as unknown as Connector

  await new LocalNetwork(edges, servers, () => connector).measure()
  expect(lastErrors()).toEqual(['Error: refused'])
})

it('sets up no direct connections if the client closes while their code loads', async () => {
  const { links } = createLinks()
  const loading = links.loadDirect()
  links.close()

  expect(await loading).toBeUndefined()
})
