// The ICE servers for direct connections: when the client requests credentials, when it renews
// them, and what it uses meanwhile. The test server issues or refuses credentials.

import { createServer, type Server, type ServerResponse } from 'node:http'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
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
  TURN_RENEW_SPREAD,
} from '../../../protocol/core/edge/turn/limits.ts'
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
let followed: (() => void)[] = []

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
afterEach(() => {
  for (const unfollow of followed) {
    unfollow()
  }

  followed = []
  vi.useRealTimers()
})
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
  readonly own?: IceServers['current']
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
      pass: () => Promise.resolve('a-pass'),
    },
  )

  return new IceServers({ edges: { current, client: current.client } as Edges, iceServers: own })
}

/** Subscribes to changes of the ICE servers, as a connection does, and counts the renewals. */
function connection(of: IceServers): { renewals: number } {
  const told = { renewals: 0 }
  followed.push(of.subscribe(() => told.renewals++))
  return told
}

describe('TURN credentials', () => {
  it('are requested once, by the first connection, and shared with the others', async () => {
    const ice = servers()
    expect([ice.current, ice.status?.state, asked.length]).toEqual([STUN, 'idle', 0])
    connection(ice)
    connection(ice)
    await Promise.all([ice.ready(), ice.ready()])
    expect(ice.current).toEqual(turnServers(1))
    expect(asked).toEqual([
      { url: '/v1/turn?network=demo', pass: 'Bearer a-pass', atMs: expect.any(Number) },
    ])
    expect(ice.ready()).toBeUndefined()
    expect(ice.status).toMatchObject({ state: 'valid', successes: 1, failures: 0 })
    expect(ice.status?.expiresInMs).toBeGreaterThan(3_590_000)
  })

  it('are used for calls but not for links if TURN traffic costs more than PATH_CENTS_MAX', async () => {
    const ice = servers({ paths: { centsMax: 1, turnCents: 5 } })
    expect([ice.ready('link'), asked.length]).toEqual([undefined, 0])
    await ice.ready('call')
    expect([ice.forLinks(), ice.current]).toEqual([STUN, turnServers(1)])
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
    expect(ice.current).toEqual([])
    await ice.ready()
    expect(ice.current).toEqual(turnServers(2))
    expect(asked.map(({ url }) => url)).toEqual([
      '/v1/bootstrap?network=demo&tab=me',
      '/v1/turn?network=demo',
    ])
  })

  it('cause only one request per connection if the edge is failing', async () => {
    answer = refuses(503, {})
    await servers({ isKnown: false }).ready()
    expect(asked).toHaveLength(1)
  })

  it('are not requested if the edge has no TURN or the application has its own servers', () => {
    const own = [{ urls: 'stun:own.example' }]
    for (const ice of [servers({ turn: false }), servers({ own })]) {
      connection(ice)
      expect([ice.ready(), ice.status]).toEqual([undefined, undefined])
    }

    expect(servers({ own }).current).toEqual(own)
    expect(asked).toEqual([])
  })

  it('are renewed before they expire, while there are connections', async () => {
    const lifetimeMs = 2_000
    answer = gives(lifetimeMs)
    const ice = servers()
    const told = connection(ice)
    await ice.ready()
    await expect.poll(() => told.renewals).toBe(3)
    const [first, second, third] = asked.map(({ atMs }) => atMs) as [number, number, number]
    const soonestMs = lifetimeMs * (TURN_RENEW_FRACTION - TURN_RENEW_SPREAD) - 20

    for (const wait of [second - first, third - second]) {
      expect(wait).toBeGreaterThanOrEqual(soonestMs)
    }

    expect(ice.current).toEqual(turnServers(3))
    followed.pop()?.()
    vi.useFakeTimers({ now: Date.now() + 2 * lifetimeMs })
    await vi.advanceTimersByTimeAsync(10 * lifetimeMs)
    expect(asked).toHaveLength(3)

    // The old credentials have expired by the time that the next connection opens.
    expect([ice.current, ice.status?.state]).toEqual([STUN, 'idle'])
    vi.useRealTimers()
    vi.setSystemTime(Date.now() + 100 * lifetimeMs)
    connection(ice)
    await ice.ready()
    expect(ice.current).toEqual(turnServers(4))
  })

  it('are not renewed if they never expire', async () => {
    answer = gives(null)
    const ice = servers()
    connection(ice)
    await ice.ready()
    vi.useFakeTimers()
    await vi.advanceTimersByTimeAsync(1_000_000_000)
    expect([asked.length, ice.current]).toEqual([1, turnServers(1)])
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
    const told = connection(ice)
    await ice.ready()
    expect(ice.status).toMatchObject({
      state: 'failed',
      successes: 0,
      failures: 1,
      expiresInMs: undefined,
    })

    expect([ice.current, told.renewals]).toEqual([STUN, 0])

    // Right after a failure, a connection does not wait for credentials again.
    expect(ice.ready()).toBeUndefined()
    answer = gives(3_600_000)
    await expect.poll(() => told.renewals).toBe(1)
    expect(ice.status).toMatchObject({ state: 'valid', successes: 1, failures: 1 })
    const [first, second] = asked.map(({ atMs }) => atMs) as [number, number]
    expect(second - first).toBeGreaterThanOrEqual(950)
  })

  it('delay a connection by at most TURN_AWAITED_MS, and are applied to that connection if they arrive later', async () => {
    let give = () => {}
    answer = (response, n) => {
      give = () => gives(3_600_000)(response, n)
    }
    const ice = servers()
    const told = connection(ice)
    const beforeMs = Date.now()
    await ice.ready()
    expect(Date.now() - beforeMs).toBeGreaterThanOrEqual(TURN_AWAITED_MS - 20)
    expect([ice.current, ice.status?.state]).toEqual([STUN, 'requesting'])
    give()
    await expect.poll(() => told.renewals).toBe(1)
    expect(ice.current).toEqual(turnServers(1))
  })
})
