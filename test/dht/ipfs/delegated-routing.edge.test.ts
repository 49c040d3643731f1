// Checks the responses of the Delegated Routing API against the OpenAPI document.

import { describe, expect, it } from 'vitest'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { fetchDescribed } from '../../support/edge/openapi-response.ts'

describe('Delegated Routing API', () => {
  const CID = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'

  it.each([
    `/routing/v1/providers/${CID}`,
    `/routing/v1/dht/closest/peers/${CID}`,
    `/routing/v1/peers/${CID}`,
    '/routing/v1/providers/none',
    '/routing/v1/ipns/none',
  ])('responds to %s as documented, in both JSON and NDJSON', async (path) => {
    for (const Accept of ['application/json', 'application/x-ndjson']) {
      const { status } = await fetchDescribed(`https://edge.example${path}`, {
        headers: { Accept },
      })
      expect(status).toBe(path.endsWith('none') ? 422 : 200)
    }
  })

  it('tells caches that a response depends on the origin if ORIGINS is set', () =>
    deployedWith({ ORIGINS: 'https://app.example' }, async () => {
      const { headers } = await fetchDescribed(`https://edge.example/routing/v1/providers/${CID}`)
      expect(headers.get('Vary')).toBe('Origin, Accept')
    }))
})
