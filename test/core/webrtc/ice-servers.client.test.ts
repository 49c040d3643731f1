// The ICE servers for direct connections: when the client requests credentials, when it replaces
// them, and what it uses meanwhile. The test server issues or refuses credentials.

import { createServer, type Server, type ServerResponse } from 'node:http'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { Failures } from '../../../client/core/base/status-report.ts'
import { Edge } from '../../../client/core/edge/edge.ts'
import type { EdgeClient } from '../../../client/core/edge/edge-client.ts'
import type { EdgeInfo } from '../../../client/core/edge/edge-info.ts'
import type { Edges } from '../../../client/core/edge/edges.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { IceServers } from '../../../client/core/webrtc/ice-servers.ts'
import { DEFAULT_PATH_INFO } from '../../../protocol/core/edge/bootstrap.ts'
import {
  TURN_AWAITED_MS,
  TURN_RENEW_FRACTION,
  TURN_RETRY_MS,
} from '../../../protocol/core/edge/turn.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'

const STUN = [{ urls: 'stun:stun.example' }]
const turnServers = (n: number) => [
  { urls: 'turn:turn.example', username: `user ${n}`, credential: 'secret' },
]

let edge: Server
let asked: {
  readonly url: string | undefined
  readonly pass: string | undefined
  readonly atMs: number
}[] = []
let answer: (response: ServerResponse, n: number) => void

const gives = (lifetimeMs: number | null) => (response: ServerResponse, n: number) =>
  response.end(JSON.stringify({ iceServers: turnServers(n), expiresAtMs: 0, lifetimeMs }))
const refuses = (status: number, body: unknown) => (response: ServerResponse) => {
  response.statusCode = status
  response.end(JSON.stringify(body))
}

beforeAll(async () => {
  edge = createServer(({ url, headers }, response) => {
    asked.push({ url, pass: headers.authorization, atMs: Date.now() })
    answer(response, asked.length)
  })
  await new Promise<void>((resolve) => edge.listen(0, '127.0.0.1', resolve))
})
beforeEach(() => {
  asked = []
  answer = gives(3_600_000)
})
afterEach(() => vi.useRealTimers())
afterAll(() => {
  edge.closeAllConnections()
  return new Promise((resolve) => edge.close(resolve))
})

const info = (turn: boolean): EdgeInfo => ({
  iceServers: STUN,
  turn,
  checksAccess: false,
  paths: DEFAULT_PATH_INFO,
  attempts: undefined,
  reportEveryMs: 0,
  region: '',
  advertised: [],
})

interface Terms {
  readonly turn?: boolean
  readonly paths?: EdgeInfo['paths']
  readonly own?: IceServers['forCalls']
  /** False if the client has not loaded the edge's bootstrap information yet. */
  readonly isKnown?: boolean
}

function servers({
  turn = true,
  own,
  isKnown = true,
  paths = DEFAULT_PATH_INFO,
}: Terms = {}): IceServers {
  const address = edge.address()
  const port = typeof address === 'object' ? address?.port : 0
  const url = new URL(`http://127.0.0.1:${port}/`)
  const current = Object.assign(
    new Edge(url, {
      failures: new Failures(),
      network: 'demo',
      storage: memoryStorage(),
      identity: { connectionId: 'me' },
    } as EdgeClient),
    {
      info: isKnown ? { ...info(turn), paths } : undefined,
      findPass: () => Promise.resolve('a-pass'),
    },
  )

  return new IceServers({ edges: { current, client: current.client } as Edges, iceServers: own })
}

/** Credentials expire by the wall clock too, because a device may have slept. */
const skipMs = (ms: number) => vi.setSystemTime(Date.now() + ms)

describe('TURN credentials', () => {
  it('are requested once, by the first connection, and shared with the others', async () => {
    const ice = servers()
    expect([ice.forCalls, ice.status?.state, asked.length]).toEqual([STUN, 'idle', 0])
    await Promise.all([ice.ready('call'), ice.ready('call')])
    expect(ice.forCalls).toEqual(turnServers(1))
    expect(asked).toEqual([
      { url: '/v1/turn?network=demo', pass: 'Bearer a-pass', atMs: expect.any(Number) },
    ])
    expect(ice.status).toMatchObject({ state: 'valid', successes: 1, failures: 0 })
    expect(ice.status?.expiresInMs).toBeGreaterThan(3_590_000)
  })

  it('are used for calls but not for links if TURN traffic costs more than PATH_CENTS_MAX', async () => {
    const ice = servers({ paths: { centsMax: 1, turnCents: 5 } })
    await ice.ready('link')
    expect(asked).toEqual([])

    await ice.ready('call')
    expect([ice.forLinks, ice.forCalls]).toEqual([STUN, turnServers(1)])
  })

  it('are requested once the edge has announced that it offers TURN', async () => {
    const turn = answer
    answer = (response, n) =>
      n > 1
        ? turn(response, n)
        : response.end(
            JSON.stringify({ version: { wire: WIRE_VERSION }, iceServers: STUN, turn: true }),
          )

    const ice = servers({ isKnown: false })
    expect(ice.forCalls).toEqual([])
    await ice.ready('call')
    expect(ice.forCalls).toEqual(turnServers(2))
    expect(asked.map(({ url }) => url)).toEqual([
      '/v1/bootstrap?network=demo&tab=me',
      '/v1/turn?network=demo',
    ])
  })

  it('cause only one request per connection if the edge is failing', async () => {
    answer = refuses(503, {})
    await servers({ isKnown: false }).ready('call')
    expect(asked).toHaveLength(1)
  })

  it('are not requested if the edge has no TURN or the application has its own servers', async () => {
    const own = [{ urls: 'stun:own.example' }]
    for (const ice of [servers({ turn: false }), servers({ own })]) {
      await ice.ready('call')
      expect(ice.status).toBeUndefined()
    }

    expect(servers({ own }).forCalls).toEqual(own)
    expect(asked).toEqual([])
  })

  it('are replaced for a connection that begins shortly before they expire', async () => {
    const ice = servers()
    await ice.ready('link')
    expect(ice.usableForMs).toBeGreaterThan(TURN_RENEW_FRACTION * 3_600_000)

    skipMs(TURN_RENEW_FRACTION * 3_600_000 + 1_000)
    await ice.ready('link')
    expect(ice.forLinks).toEqual(turnServers(2))

    skipMs(3_601_000)
    expect([ice.forLinks, ice.status?.state, asked.length]).toEqual([STUN, 'idle', 2])
  })

  it('are not replaced if they never expire', async () => {
    answer = gives(null)
    const ice = servers()
    await ice.ready('link')

    skipMs(1_000_000_000)
    await ice.ready('link')
    expect([asked.length, ice.forLinks]).toEqual([1, turnServers(1)])
  })

  it.each<[string, (response: ServerResponse) => void]>([
    ['a refusal', refuses(502, { error: { code: 'turn-refused' } })],
    [
      'the TURN service was unavailable',
      refuses(503, { error: { code: 'turn-unavailable', retryAfterMs: 1 } }),
    ],
    ['a response that is not JSON', (response) => response.end('<html>')],
    ['a null response', (response) => response.end('null')],
    ['a response without a server list', refuses(200, { iceServers: {}, lifetimeMs: 1_000 })],
    [
      'a response with a lifetime of zero',
      refuses(200, { iceServers: turnServers(1), lifetimeMs: 0 }),
    ],
    ['a broken connection', (response) => response.socket?.destroy()],
  ])('are requested again after %s, and the failure is counted', async (_, fails) => {
    answer = fails
    const ice = servers()
    await ice.ready('call')
    expect(ice.status).toMatchObject({
      state: 'failed',
      successes: 0,
      failures: 1,
      expiresInMs: undefined,
    })

    // Right after a failure, a connection does not wait for credentials again.
    answer = gives(3_600_000)
    await ice.ready('link')
    expect([ice.forLinks, asked.length]).toEqual([STUN, 1])

    skipMs(TURN_RETRY_MS + 1_000)
    await ice.ready('link')
    expect(ice.status).toMatchObject({ state: 'valid', successes: 1, failures: 1 })
  })

  it('delay a connection by at most TURN_AWAITED_MS, and serve the next if they arrive later', async () => {
    let give = () => {}
    answer = (response, n) => {
      give = () => gives(3_600_000)(response, n)
    }
    const ice = servers()
    const beforeMs = Date.now()
    await ice.ready('link')
    expect(Date.now() - beforeMs).toBeGreaterThanOrEqual(TURN_AWAITED_MS - 20)
    expect([ice.forLinks, ice.status?.state]).toEqual([STUN, 'requesting'])

    give()
    await expect.poll(() => ice.forLinks).toEqual(turnServers(1))
  })
})
