// Tests GET /v1/turn in workerd: which peers get credentials, whether coturn would accept them, and
// how invalid settings are reported. Cloudflare’s TURN service is covered by
// test/core/webrtc/turn-service.client.test.ts, and a real coturn server by
// test/core/webrtc/turn.browser.test.ts.

import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { TurnCredentials } from '../../../protocol/core/edge/bootstrap.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import { TURN_REQUESTS_BURST, TURN_REQUESTS_PER_SECOND } from '../../../protocol/core/edge/turn.ts'
import { coturnServer, hmac, rankTurnServers } from '../../../workers/bootstrap/turn.ts'
import type { RawCoreSettings } from '../../../workers/core/settings.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor, type TestPass } from '../../support/clients/passes.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const STUN = { urls: ['stun:stun.cloudflare.com:3478', 'stun:turn.cloudflare.com:3478'] }
const COTURN = {
  TURN_URLS: 'turn:turn.example:3478, turns:turn.example:443?transport=tcp',
  TURN_SECRET: 'north',
}

let peers = 0
/** Returns a new peer id. Each test uses its own, because requests are rate-limited per peer. */
const someone = () => new Uint8Array(32).fill(++peers)

async function ask(subject = someone(), pass: TestPass = {}, path = '/v1/turn') {
  const headers = { Authorization: `Bearer ${await passFor(subject, pass)}` }
  const response = await exports.default.fetch(`https://edge.example${path}`, { headers } as never)
  return {
    status: response.status,
    headers: response.headers,
    body: JSON.parse(await response.text()),
  }
}

const plainly = async (path: string) => {
  const response = await exports.default.fetch(`https://edge.example${path}`)
  return { status: response.status, body: JSON.parse(await response.text()) }
}
const bootstrap = () => plainly('/v1/bootstrap')
const health = () => plainly('/health')

describe('GET /v1/turn', () => {
  it('returns only STUN servers when TURN is not configured', async () => {
    const { status, headers, body } = await ask()
    expect([status, body]).toEqual([
      200,
      { iceServers: [STUN], expiresAtMs: null, lifetimeMs: null },
    ])
    expect(headers.get('Cache-Control')).toBe('no-store')
    expect((await bootstrap()).body).not.toHaveProperty('turn')
  })

  it('returns the TURN servers in ICE_SERVERS only to a peer with a pass', async () => {
    const login = { username: 'user', credential: 'password' }
    const servers = [
      STUN,
      { urls: 'turns:turn.example', ...login },
      { urls: ['stun:both.example', 'turn:both.example'], ...login },
    ]

    await deployedWith({ ICE_SERVERS: JSON.stringify(servers) }, async () => {
      const { iceServers, turn } = (await bootstrap()).body
      expect([iceServers, turn]).toEqual([[STUN, { urls: ['stun:both.example'] }], true])
      expect((await plainly('/v1/turn')).status).toBe(401)
      expect((await ask()).body.iceServers).toEqual(servers)
    })
  })

  it('returns valid coturn credentials that have the configured lifetime and do not reveal the peer id', async () => {
    await deployedWith({ ...COTURN, TEST_TURN_LIFETIME_MS: '60000' }, async () => {
      const subject = someone()
      const beforeMs = Date.now()
      const { status, headers, body } = await ask(subject)
      expect([status, headers.get('Cache-Control')]).toEqual([200, 'no-store'])
      const [stun, server, ...more] = body.iceServers
      expect([stun, more]).toEqual([STUN, []])
      expect(server.urls).toEqual([
        'turn:turn.example:3478',
        'turns:turn.example:443?transport=tcp',
      ])
      const [expiry, label] = server.username.split(':')
      expect(Number(expiry)).toBe(Math.floor(body.expiresAtMs / 1_000))
      expect(body.expiresAtMs).toBeGreaterThanOrEqual(beforeMs + 60_000)
      expect(body.expiresAtMs).toBeLessThanOrEqual(Date.now() + 60_000)
      expect(body.lifetimeMs).toBe(60_000)
      expect(label).toMatch(/^[0-9a-f]{16}$/)
      const mac = await hmac('SHA-1', 'north', new TextEncoder().encode(server.username))
      expect(server.credential).toBe(btoa(String.fromCharCode(...mac)))
      const said = JSON.stringify(body)
      expect(said).not.toContain('north')
      expect(said).not.toContain(toBase64url(subject))
      expect((await bootstrap()).body.turn).toBe(true)

      // A peer always gets the same label, and other peers get other labels.
      expect((await ask(subject)).body.iceServers[1].username).toContain(`:${label}`)
      expect((await ask()).body.iceServers[1].username).not.toContain(label)
    })
  })

  it('requires a valid pass for the requested network', async () => {
    const bare = await exports.default.fetch('https://edge.example/v1/turn')
    expect([bare.status, (await bare.json<{ error: { code: string } }>()).error.code]).toEqual([
      401,
      'pass-missing',
    ])
    const code = async (pass: TestPass, path?: string) => {
      const { status, body } = await ask(someone(), pass, path)
      return [status, body.error.code]
    }
    expect(await code({ secret: 'A'.repeat(44) })).toEqual([401, 'pass-forged'])
    expect(await code({ expiresAtMs: Date.now() - 1_000 })).toEqual([401, 'pass-expired'])
    expect(await code({ network: 'elsewhere' })).toEqual([403, 'pass-foreign'])
    expect(await code({}, '/v1/turn?network=a%2Fb')).toEqual([400, 'bad-name'])
    expect((await ask(someone(), { network: 'demo' }, '/v1/turn?network=demo')).status).toBe(200)
  })

  it('rate-limits requests per pass, and reports when to retry', async () => {
    freezeClock()
    await deployedWith(COTURN, async () => {
      const subject = someone()
      for (let asked = 0; asked < TURN_REQUESTS_BURST; asked++) {
        expect((await ask(subject)).status).toBe(200)
      }

      const { status, headers, body } = await ask(subject)
      expect([status, body.error.code]).toEqual([429, 'rate-limited'])
      expect(body.error.retryAfterMs).toBeGreaterThan(0)
      expect(Number(headers.get('Retry-After'))).toBeGreaterThan(0)
      expect((await ask()).status).toBe(200)
    })
  })

  it.each<[RawCoreSettings, RegExp]>([
    [{ TURN_URLS: 'turn:turn.example' }, /TURN_SECRET is not/],
    [{ TURN_KEY_ID: 'key' }, /TURN_KEY_API_TOKEN is not/],
    [{ ...COTURN, TURN_KEY_ID: 'key', TURN_KEY_API_TOKEN: 'hush-hush' }, /both set/],
    [{ TURN_URLS: 'stun:turn.example', TURN_SECRET: 'hush-hush' }, /TURN_URLS must.*not stun:/],
    [{ TURN_URLS: 'turn:a,,turn:b', TURN_SECRET: 'hush-hush' }, /TURN_URLS must/],
    [{ TURN_URLS: 'turn:a:65536', TURN_SECRET: 'hush-hush' }, /TURN_URLS must/],
  ])(
    'explains what is wrong with the settings %j, without revealing a secret',
    async (settings, problem) => {
      await deployedWith(settings, async () => {
        // The health route matters most, because operators check it first.
        for (const { status, body } of [await ask(), await bootstrap(), await health()]) {
          expect([status, body.error.code]).toEqual([500, 'misconfigured'])
          expect(body.error.message).toMatch(problem)
          expect(body.error.message).not.toContain('hush-hush')
        }
      })
    },
  )
})

describe('a TURN secret without its companion setting', () => {
  it.each<RawCoreSettings>([{ TURN_SECRET: 'hush-hush' }, { TURN_KEY_API_TOKEN: 'hush-hush' }])(
    'is ignored, and the edge keeps working (%j)',
    (settings) =>
      deployedWith(settings, async () => {
        expect((await health()).status).toBe(200)
        expect((await bootstrap()).body).not.toHaveProperty('turn')
        expect((await ask()).body.iceServers).toEqual([STUN])
      }),
  )
})

describe('credentials from a shared secret', () => {
  it('match the RFC 2202 test vector and an independent implementation', async () => {
    const hex = (bytes: Uint8Array) =>
      [...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join('')
    const text = new TextEncoder().encode('what do ya want for nothing?')
    expect(hex(await hmac('SHA-1', 'Jefe', text))).toBe('effcdf6ae5eb2fa2d27416d5f184df9c259a7c79')

    // Computed with Python's hmac, 2026-11-22.
    expect(
      await coturnServer(['turn:t'], 'north', new Uint8Array(32).fill(5), 1_763_769_600_999),
    ).toEqual({
      urls: ['turn:t'],
      username: '1763769600:87ef4a05e6c4652d',
      credential: '7NGQSfA7QcIbvtx7P61GPKNefd0=',
    })
  })
})

describe('the TURN rate limit', () => {
  it('refills over time, and evicts the least recently used peer', () => {
    const buckets = new BucketTable(2)
    const rate = { perSecond: TURN_REQUESTS_PER_SECOND, burst: TURN_REQUESTS_BURST }
    const take = (peer: string, nowMs: number) => buckets.takeOrWaitMs(peer, rate, nowMs)

    for (let asked = 0; asked < TURN_REQUESTS_BURST; asked++) {
      expect(take('a', 1_000)).toBe(0)
    }

    const waitMs = take('a', 1_000)
    expect(waitMs).toBeGreaterThan(0)
    expect(take('b', 1_000)).toBe(0)
    expect(take('a', 1_000 + waitMs - 1)).toBeGreaterThan(0)
    expect(take('a', 1_000 + waitMs)).toBe(0)
    expect(take('a', 1_000 + waitMs)).toBeGreaterThan(0)

    // The last request from `b` is older than the last one from `a`, so `b` is evicted first.
    expect(take('c', 1_000 + waitMs)).toBe(0)
    expect(take('a', 1_000 + waitMs)).toBeGreaterThan(0)
  })
})

describe('with several TURN servers', () => {
  const urls = ['a', 'b', 'c', 'd'].flatMap((name) => [
    `turn:${name}.example:3478`,
    `turns:${name}.example:443?transport=tcp`,
  ])

  const hostsFor = (id: string, among = urls) =>
    rankTurnServers(among, new Map(), { id, region: undefined }).map(({ host }) => host)

  it('a peer gets the two nearest servers as its ICE servers, along with a ranked list of all servers', async () => {
    const TURN_REGIONS = 'a.example=weur, b.example=oc, C.example=apac, d.example=enam'
    await deployedWith({ ...COTURN, TURN_URLS: urls.join(), TURN_REGIONS }, async () => {
      const headers = { Authorization: `Bearer ${await passFor(someone())}` }
      const request = new Request('https://edge.example/v1/turn', {
        headers,
        cf: { continent: 'OC' },
      } as RequestInit)
      const body = (await (await exports.default.fetch(request as never)).json()) as TurnCredentials
      expect(body.iceServers.at(-1)?.urls).toEqual(urls.slice(2, 6))
      expect(body.turnServers?.map(({ host }) => host[0])).toEqual(['b', 'c', 'd', 'a'])
      expect(body.turnServers?.at(-1)?.server).toEqual({
        ...body.iceServers.at(-1),
        urls: urls.slice(0, 2),
      })
    })
  })

  it('without regions, each server is ranked first for a similar share of the peers', () => {
    const firsts = Array.from({ length: 2_000 }, (_, i) => hostsFor(`peer ${i}`)[0])
    const shares = [...Map.groupBy(firsts, (host) => host).values()]
    expect(shares).toHaveLength(4)

    for (const { length } of shares) {
      expect(Math.abs(length - 500)).toBeLessThan(80)
    }
  })

  it('removing a server does not change the order of the others', () => {
    for (let i = 0; i < 50; i++) {
      expect(hostsFor(`${i}`, urls.slice(2))).toEqual(
        hostsFor(`${i}`).filter((host) => host !== 'a.example'),
      )
    }
  })

  it('URLs with the same host count as one server', () => {
    const few = ['turn:a.example', 'turns:A.example:443', 'turn:[2001:db8::1]:3478?transport=udp']
    expect(hostsFor('peer', few).sort()).toEqual(['[2001:db8::1]', 'a.example'])
  })
})
