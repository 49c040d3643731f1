// Tests that GET /v1/bootstrap returns the list of other edges and the caller's region.

import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'

async function bootstrap(query = '', cf: Record<string, unknown> = {}) {
  const request = new Request(`https://edge.example/v1/bootstrap${query}`, { cf } as RequestInit)
  return (await exports.default.fetch(request as never)).json() as Promise<Record<string, unknown>>
}

const EDGES = JSON.stringify([
  { url: 'https://tokyo.example', region: 'apac' },
  { url: 'https://paris.example', region: 'weur' },
  { url: 'https://edge.example', region: 'weur' },
])

describe('GET /v1/bootstrap', () => {
  it('lists this edge first, then the others by distance', async () => {
    await deployedWith({ EDGES }, async () => {
      const { region, relays } = await bootstrap('', { continent: 'AS', longitude: '139' })
      expect(region).toBe('apac')
      expect(relays).toEqual([
        { url: 'https://edge.example' },
        { url: 'https://tokyo.example', region: 'apac' },
        { url: 'https://paris.example', region: 'weur' },
      ])

      const german = await bootstrap('', { continent: 'EU', longitude: '8' })
      expect((german.relays as { url: string }[]).map(({ url }) => url)).toEqual([
        'https://edge.example',
        'https://paris.example',
        'https://tokyo.example',
      ])
    })
  })

  it('omits the region of the client if it is unknown', async () => {
    expect('region' in (await bootstrap())).toBe(false)
  })
})
