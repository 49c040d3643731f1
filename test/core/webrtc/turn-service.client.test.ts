// GET /v1/turn of an edge that uses Cloudflare’s TURN service. A test server either responds as the
// service is documented to (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-11)
// or returns faulty responses.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { PathInfo } from '../../../protocol/core/edge/bootstrap.ts'
import {
  TURN_RETRY_MS,
  TURN_UPSTREAM_BYTES_MAX,
  TURN_UPSTREAM_MS,
} from '../../../protocol/core/edge/turn.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { passFor } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const TOKEN = 'a-token-nobody-but-the-service-shall-see'
const GIVEN = {
  iceServers: [
    { urls: ['stun:stun.cloudflare.com:3478', 'stun:stun.cloudflare.com:53'] },
    {
      urls: [
        'turn:turn.cloudflare.com:3478?transport=udp',
        'turn:turn.cloudflare.com:53?transport=udp',
        'turn:turn.cloudflare.com:3478?transport=tcp',
        'turn:turn.cloudflare.com:80?transport=tcp',
        'turns:turn.cloudflare.com:5349?transport=tcp',
        'turns:turn.cloudflare.com:443?transport=tcp',
      ],
      username: 'bc91b63e2b5d759f8eb9f3b58062439e',
      credential: 'ebd71f1d3edbc2b0edae3cd5a6d82284',
    },
  ],
}

interface Asked {
  readonly method: string | undefined
  readonly url: string | undefined
  readonly headers: IncomingMessage['headers']
  readonly body: string
}

let service: Server
let edge: LocalEdge
let asked: Asked[] = []
let answer: (response: ServerResponse) => void
const answers = (status: number, body: unknown) => (response: ServerResponse) => {
  response.writeHead(status, { 'Content-Type': 'application/json' })
  response.end(typeof body === 'string' ? body : JSON.stringify(body))
}

beforeAll(async () => {
  service = createServer(async (request, response) => {
    const { method, url, headers } = request
    let body = ''

    for await (const chunk of request) {
      body += chunk
    }

    asked.push({ method, url, headers, body })
    answer(response)
  })

  await new Promise<void>((resolve) => service.listen(0, '127.0.0.1', resolve))
  edge = await LocalEdge.start({ vars: vars(portOf(service)) })
})
beforeEach(() => {
  asked = []
  answer = answers(201, GIVEN)
})
afterAll(async () => {
  await edge?.stop()
  service?.closeAllConnections()
  await new Promise((resolve) => service.close(resolve))
})

function portOf(server: Server): number {
  const address = server.address()
  return typeof address === 'object' && address !== null ? address.port : 0
}

function vars(port: number) {
  const TEST_TURN_API_BASE = `http://127.0.0.1:${port}/v1`
  return {
    TURN_KEY_ID: 'a key/of ours',
    TURN_KEY_API_TOKEN: TOKEN,
    TEST_TURN_API_BASE,
    TEST_TURN_LIFETIME_MS: 600_000,
  }
}

let peers = 0
async function requestCredentials() {
  const headers = { Authorization: `Bearer ${await passFor(new Uint8Array(32).fill(++peers))}` }
  const response = await fetch(`${edge.url}/v1/turn`, { headers })
  const text = await response.text()
  expect(text).not.toContain(TOKEN)

  return { status: response.status, headers: response.headers, body: JSON.parse(text) }
}

describe('credentials from Cloudflare’s TURN service', () => {
  it('cost more than links may spend by default', async () => {
    const response = await fetch(`${edge.url}/v1/bootstrap`)
    const { paths } = (await response.json()) as { paths: PathInfo }

    expect(paths.turnCents).toBeGreaterThan(paths.centsMax)
  })

  it('are requested with the configured key and lifetime, and are returned without the URLs that browsers block', async () => {
    const beforeMs = Date.now()
    const { status, headers, body } = await requestCredentials()
    expect([status, headers.get('cache-control')]).toEqual([200, 'no-store'])
    expect(body).toEqual({
      // The STUN server appears once, because the deployment lists it already.
      iceServers: [
        { urls: ['stun:stun.cloudflare.com:3478', 'stun:turn.cloudflare.com:3478'] },
        {
          urls: [
            'turn:turn.cloudflare.com:3478?transport=udp',
            'turn:turn.cloudflare.com:3478?transport=tcp',
            'turn:turn.cloudflare.com:80?transport=tcp',
            'turns:turn.cloudflare.com:5349?transport=tcp',
            'turns:turn.cloudflare.com:443?transport=tcp',
          ],
          username: GIVEN.iceServers[1]?.username,
          credential: GIVEN.iceServers[1]?.credential,
        },
      ],
      expiresAtMs: expect.any(Number),
      lifetimeMs: 600_000,
    })

    expect(body.expiresAtMs - beforeMs).toBeGreaterThanOrEqual(600_000)
    expect(body.expiresAtMs - Date.now()).toBeLessThanOrEqual(600_000)
    expect(asked).toHaveLength(1)
    const [{ method, url, headers: sent, body: said } = {} as Asked] = asked
    expect([method, url]).toEqual([
      'POST',
      '/v1/turn/keys/a%20key%2Fof%20ours/credentials/generate-ice-servers',
    ])
    expect([sent.authorization, sent['content-type']]).toEqual([
      `Bearer ${TOKEN}`,
      'application/json',
    ])
    expect(JSON.parse(said)).toEqual({
      ttl: 600,
      customIdentifier: peerIdText(new Uint8Array(32).fill(peers)),
    })
  })

  const server = GIVEN.iceServers[1]
  it.each<[string, number, unknown]>([
    ['does not know the key', 401, { errors: [{ message: 'unauthorized' }] }],
    ['does not know the route', 404, 'not here'],
    ['returns invalid JSON', 201, '<html>'],
    ['returns an empty body', 201, ''],
    ['returns null', 201, 'null'],
    ['returns no server list', 201, { iceServers: server }],
    ['returns an empty server list', 201, { iceServers: [] }],
    ['returns no credentials', 201, { iceServers: [{ urls: ['turn:turn.cloudflare.com:3478'] }] }],
    [
      'returns only URLs that browsers block',
      201,
      { iceServers: [{ ...server, urls: ['turn:t:53'] }] },
    ],
    [
      'returns URLs that are not TURN URLs',
      201,
      { iceServers: [{ ...server, urls: ['https://t'] }] },
    ],
    ['returns an oversized response', 201, ' '.repeat(TURN_UPSTREAM_BYTES_MAX + 1)],
  ])('fail with 502 if the service %s', async (_, status, body) => {
    answer = answers(status, body)
    const { status: got, body: said } = await requestCredentials()
    expect([got, said.error.code]).toEqual([502, 'turn-refused'])
  })

  it('are not fetched by following a redirect from the service', async () => {
    answer = (response) => {
      response.writeHead(307, { Location: '/elsewhere' })
      response.end()
    }
    expect((await requestCredentials()).status).toBe(502)
    expect(asked.map(({ url }) => url)).not.toContain('/elsewhere')
  })

  it.each([429, 500, 503])('fail with 503 if the service answers %i', async (status) => {
    answer = answers(status, 'too busy')
    const { status: got, headers, body } = await requestCredentials()
    expect([got, body.error.code, body.error.retryAfterMs]).toEqual([
      503,
      'turn-unavailable',
      TURN_RETRY_MS,
    ])

    expect(Number(headers.get('retry-after'))).toBe(TURN_RETRY_MS / 1_000)
  })

  it('fail with 503 if the service is silent or unreachable', async () => {
    answer = () => {}
    const beforeMs = Date.now()
    const silent = await requestCredentials()
    expect([silent.status, silent.body.error.code]).toEqual([503, 'turn-unavailable'])
    expect(Date.now() - beforeMs).toBeGreaterThanOrEqual(TURN_UPSTREAM_MS - 50)
    answer = (response) => response.socket?.destroy()
    const broken = await requestCredentials()
    expect([broken.status, broken.body.error.code]).toEqual([503, 'turn-unavailable'])
  })
})
