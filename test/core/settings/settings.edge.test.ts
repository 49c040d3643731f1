// Tests that an edge with an invalid setting refuses every request with an error that names the
// setting, and never reveals a secret.

import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { SETTINGS } from '../../../scripts/wrangler-vars.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { RoomSocket, refusedFor } from '../../support/edge/socket.ts'

async function ask(
  path: string,
  init?: RequestInit,
): Promise<{ status: number; code: string; message: string }> {
  const response = await exports.default.fetch(`https://edge.example${path}`, init as never)
  const { error } = (await response.json()) as { error?: { code: string; message: string } }
  return { status: response.status, code: error?.code ?? '', message: error?.message ?? '' }
}

const WRONG: Readonly<Record<string, string>> = {
  AGREEMENT_PASSWORD_ROOMS: 'board\nlobby',
  AGREEMENT_ROOMS: 'board\nlobby',
  DHT_REGIONS: 'mars',
  EDGES: '[{"url":"edge.example"}]',
  ORIGINS: 'app.example',
  COUNTRIES: 'DE,!FR',
  ASNS: 'AS1',
  NETWORKS: 'team/a',
  NETWORK_VIEW: 'everybody',
  ICE_SERVERS: '{}',
  TURN_KEY_ID: 'my\nkey',
  TOKEN_AUDIENCE: 'my app',
}
const WRONG_SECRETS = [
  'PASS_SECRET',
  'PASS_SECRET_PREVIOUS',
  'ADMIN_TOKEN',
  'TOKEN_SECRET',
] as const

describe('an edge with invalid settings', () => {
  it.each(
    Object.entries(SETTINGS)
      .filter(([, { isSecret }]) => !isSecret)
      .map(([name]) => name),
  )('names the invalid setting %s in every response', async (name) => {
    const value = WRONG[name] ?? 'much'
    await deployedWith({ [name]: value }, async () => {
      for (const path of ['/health', '/v1/bootstrap', '/nothing', '/v1/turn']) {
        const { status, code, message } = await ask(path)
        expect([status, code]).toEqual([500, 'misconfigured'])
        expect(message).toMatch(new RegExp(`^${name} (must|is|names) `))
      }
    })
  })

  it.each(WRONG_SECRETS)(
    'names the invalid secret %s without revealing its value',
    async (name) => {
      await deployedWith({ [name]: 'hunter2-is-too-short' }, async () => {
        const { status, code, message } = await ask('/health')
        expect([status, code]).toEqual([500, 'misconfigured'])
        expect(message).toContain(name)
        expect(message).not.toContain('hunter2')
        expect(message).toMatch(/; the edge's operator must fix this$/)
      })
    },
  )

  it.each(['é', '\n', ' '])('refuses an ADMIN_TOKEN that ends in %j', async (character) => {
    await deployedWith({ ADMIN_TOKEN: 'A'.repeat(43) + character }, async () => {
      expect((await ask('/health')).message).toContain('ADMIN_TOKEN must be printable ASCII')
    })
  })

  it('refuses sockets and reports the reason', async () => {
    await deployedWith({ NETWORK_VIEW: 'everybody' }, async () => {
      const { code } = await refusedFor(await RoomSocket.join('a room of a wrong edge'))
      expect(code).toBe('misconfigured')
    })
  })

  it('works again once the settings are corrected', async () => {
    await deployedWith({ ROOM_PEERS_MAX: 'many' }, async () =>
      expect((await ask('/health')).status).toBe(500),
    )
    expect((await ask('/health')).status).toBe(200)
  })
})
