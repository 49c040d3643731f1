// Tests that the errors of the browser's WebRTC are reported, and leave the link on the relay.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { openRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterEach(() => vi.unstubAllGlobals())
afterAll(() => edge?.stop())

class RefusedConnection {
  constructor() {
    throw new Error('refused')
  }
}

class ConnectionWithoutOffers {
  createDataChannel = () => ({})
  getConfiguration = () => ({})
  setConfiguration() {}
  setLocalDescription = () => Promise.reject(new Error('refused'))
  close() {}
}

it.each([
  { step: 'a connection', Connection: RefusedConnection },
  { step: 'an offer', Connection: ConnectionWithoutOffers },
])('reports why the browser could not create $step', async ({ Connection }) => {
  vi.stubGlobal('RTCPeerConnection', Connection)
  const { clients } = await openRoom(edge.url, [{}, {}])

  for (const waypost of clients) {
    await expect
      .poll(() => waypost.status().links)
      .toMatchObject([{ via: 'relay', notDirect: 'not-supported' }])
    expect(reportOf(waypost).failures?.['using WebRTC']?.last).toBe('Error: refused')
  }
})
