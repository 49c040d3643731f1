// Tests the Worker's rate limits and request filters, and how refusals are counted. The clock is
// frozen, so that token buckets do not refill on a slow machine.

import { exports } from 'cloudflare:workers'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { setSocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { REQUEST_BYTES_MAX } from '../../../protocol/core/edge/rate-limit/limits.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { JOIN_HEADER } from '../../../protocol/rooms/upgrade-headers.ts'
import { getAddressOrPrefix } from '../../../workers/core/client-address.ts'
import { counters } from '../../../workers/core/metrics/counters.ts'
import { deployedWith, roomObject } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { newPeer, RoomSocket, refusedFor } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  codes,
  newAddress,
  newJoin,
  openRoomSocket,
  requestRoute,
} from '../admission/gate-requests.edge.ts'

const ONE = { RATE_ADDRESS_PER_SECOND: 1 }
/** Each test begins a minute after the previous one, so that all limits are fresh. */
let beginsAtMs = Date.now()
beforeEach(() => {
  beginsAtMs += 60_000
  freezeClock(beginsAtMs)
})
afterEach(() => vi.restoreAllMocks())

describe('a client IP address', () => {
  it('can use half of its burst allowance for reads, and all of it for critical requests', () =>
    deployedWith(ONE, async () => {
      const from = newAddress()
      const reads = () => requestRoute('/v1/bootstrap', { from })
      expect(await codes(reads, 6)).toEqual([...Array(5).fill(undefined), 'rate-limited'])
      const refused = await reads()
      expect([refused.status, refused.headers.get('Retry-After')]).toEqual([429, '1'])
      expect(refused.error.retryAfterMs).toBe(1_000)
      const critical = () => requestRoute('/metrics', { from })
      expect(await codes(critical, 6)).toEqual([...Array(5).fill('admin-off'), 'rate-limited'])
      expect((await requestRoute('/v1/bootstrap', { from: newAddress() })).status).toBe(200)
      expect(await codes(() => requestRoute('/v1/bootstrap'), 12)).toEqual(
        Array(12).fill(undefined),
      )
      vi.mocked(Date.now).mockReturnValue(Date.now() + 6_000)
      expect((await reads()).status).toBe(200)
    }))

  it('is identified by its first 64 bits if it is an IPv6 address', () =>
    deployedWith(ONE, async () => {
      await codes(() => requestRoute('/v1/bootstrap', { from: '2001:db8:1:2::1' }), 5)
      expect((await requestRoute('/v1/bootstrap', { from: '2001:0db8:1:2:ffff::9' })).code).toBe(
        'rate-limited',
      )
      expect((await requestRoute('/v1/bootstrap', { from: '2001:db8:1:3::1' })).status).toBe(200)
    }))

  it.each([
    ['192.0.2.1', '192.0.2.1'],
    ['2001:db8:0:1::7', '2001:db8:0:1::/64'],
    ['2001:db8::7', '2001:db8:0:0::/64'],
    ['::7', '0:0:0:0::/64'],
    ['2001:DB8:00a:0b00:1:2:3:4', '2001:db8:a:b00::/64'],
    ['::ffff:192.0.2.9', '192.0.2.9'],
    ['127.0.0.1', undefined],
    ['::1', undefined],
    ['', undefined],
  ])('such as %s is counted as %s', (address, counted) => {
    expect(
      getAddressOrPrefix(
        new Request('https://edge.example', { headers: { 'CF-Connecting-IP': address } }) as never,
      ),
    ).toBe(counted)
  })

  it('that is local or missing is rate-limited on a self-hosted edge', () =>
    deployedWith({ ...ONE, SELF_HOSTED: 'true' }, async () => {
      expect((await codes(() => requestRoute('/v1/bootstrap'), 6)).at(-1)).toBe('rate-limited')
    }))

  it('has no limit if RATE_ADDRESS_PER_SECOND is 0', () =>
    deployedWith({ RATE_ADDRESS_PER_SECOND: 0 }, async () => {
      const from = newAddress()
      expect(await codes(() => requestRoute('/v1/bootstrap', { from }), 20)).toEqual(
        Array(20).fill(undefined),
      )
    }))

  it('gets no harder proof of work when many people arrive from it together', () =>
    deployedWith({ ...ONE, FREE_PASSES_PER_HOUR: 0, PROOF_OF_WORK_BITS: 10 }, async () => {
      const from = newAddress()
      for (let n = 0; n < 5; n++) {
        const { text } = await requestRoute('/v1/bootstrap', { from })
        expect(JSON.parse(text)).toMatchObject({ difficulty: 10 })
      }
    }))

  it('is refused with a retry delay when its new sockets exceed its request rate', () =>
    deployedWith(ONE, async () => {
      const from = { 'CF-Connecting-IP': newAddress() }
      for (let n = 0; n < 9; n++) {
        await (await openRoomSocket('many', from)).welcomed()
      }

      const refusal = await (await openRoomSocket('another', from)).next('refusal')
      expect(refusal).toMatchObject({ code: 'rate-limited', retryAfterMs: 1_000 })
    }))

  it('can bring an office of 200 into one room', () =>
    deployedWith({ RATE_LIMITER: undefined }, async () => {
      const from = { 'CF-Connecting-IP': newAddress() }
      const joins = Array.from({ length: 200 }, () => openRoomSocket('all-hands', from))
      for (const socket of await Promise.all(joins)) {
        await socket.welcomed()
      }
    }))

  it('has no socket limit if SOCKETS_PER_ADDRESS_MAX is 0', () =>
    deployedWith({ SOCKETS_PER_ADDRESS_MAX: 0 }, async () => {
      const from = { 'CF-Connecting-IP': newAddress() }
      await (await openRoomSocket('unlimited', from)).welcomed()
    }))

  it('has its socket limit enforced by the room', () =>
    deployedWith({ SOCKETS_PER_ADDRESS_MAX: 2 }, async () => {
      const comes = async (address: string) => {
        const join = newJoin()
        const headers = {
          Upgrade: 'websocket',
          [JOIN_HEADER]: toBase64url(encode(join)),
        }
        const url = new URL('https://edge.example/')
        setSocketCaller(url, { address, payer: 'local' })
        const response = await roomObject('crowd').fetch(url, { headers } as never)

        return RoomSocket.of(response as never, join)
      }

      const [first] = [await comes('a'), await comes('a')]
      await first?.welcomed()
      expect((await refusedFor(await comes('a'))).code).toBe('edge-busy')
      await (await comes('b')).welcomed()
      first?.close()
      await first?.closing()
      await expect
        .poll(async () => {
          const socket = await comes('a')
          return Promise.race([
            socket.next('welcome').then(() => 'in'),
            socket.next('refusal').then(({ code }) => code),
          ])
        })
        .toBe('in')
    }))

  it('has its sockets refused when it exceeds its rate limit', () =>
    deployedWith(ONE, async () => {
      const from = newAddress()
      await codes(() => requestRoute('/metrics', { from }), 10)
      const socket = await openRoomSocket('refused', { 'CF-Connecting-IP': from })
      expect(await socket.next('refusal')).toMatchObject({
        code: 'rate-limited',
        retryAfterMs: 2_000,
      })
    }))
})

describe('per-network and per-peer limits', () => {
  it('a network has its own limit, so a busy one does not delay others', () =>
    deployedWith(
      {
        TEST_RATE_NETWORK_PER_SECOND: 1,
        RATE_ADDRESS_PER_SECOND: 0,
        TEST_RATE_LIMIT_LOCAL: 'true',
      },
      async () => {
        const reads = () => requestRoute('/v1/bootstrap?network=crowded')
        expect((await codes(reads, 6)).at(-1)).toBe('rate-limited')
        expect((await requestRoute('/v1/bootstrap?network=quiet')).status).toBe(200)
        expect((await requestRoute('/v1/bootstrap?network=%20')).code).toBe('bad-name')
      },
    ))

  it('each peer has its own rate limit, regardless of its IP address', () =>
    deployedWith(
      { TEST_RATE_PEER_PER_SECOND: 1, RATE_ADDRESS_PER_SECOND: 0, TEST_RATE_LIMIT_LOCAL: 'true' },
      async () => {
        const asks = async (peer: Uint8Array) => {
          const headers = { Authorization: `Bearer ${await passFor(peer)}` }
          return (await requestRoute('/v1/turn', { headers })).status
        }
        const [mallory, alice] = [newPeer(), newPeer()]
        const statuses: number[] = []

        for (let n = 0; n < 9; n++) {
          statuses.push(await asks(mallory))
        }

        expect(statuses).toEqual([...Array(7).fill(200), 429, 429])
        expect(await asks(alice)).toBe(200)
      },
    ))
})

describe('Cloudflare’s rate limiter', () => {
  it('is consulted first if it is configured, except for critical requests', () =>
    deployedWith({ RATE_ADDRESS_PER_SECOND: 0 }, async () => {
      const from = newAddress()

      // The limiter allows 50 requests in each window of the real clock, which we cannot freeze. If
      // a new window begins meanwhile, one of the two still gets more than that.
      const got = await codes(() => requestRoute('/v1/bootstrap', { from }), 2 * 50 + 1)
      expect(got.filter((code) => code === 'rate-limited').length).toBeGreaterThan(0)
      expect((await requestRoute('/health', { from })).status).toBe(200)
      expect((await requestRoute('/v1/bootstrap', { from: newAddress() })).status).toBe(200)
    }))
})

describe('the request filter', () => {
  it('refuses an invalid or too large Content-Length without reading the body', async () => {
    const put = (length: string) =>
      requestRoute('/v1/rooms/lobby/lease', {
        method: 'POST',
        headers: { 'Content-Length': length },
      })
    expect((await put(`${REQUEST_BYTES_MAX + 1}`)).code).toBe('too-large')
    expect((await put(`${REQUEST_BYTES_MAX}`)).code).not.toBe('too-large')
    expect((await put('-5')).code).toBe('malformed')
    expect((await requestRoute('/health', { method: 'PATCH' })).code).toBe('method-not-allowed')
  })

  it('allows only the origins listed in ORIGINS, and echoes the allowed origin in the CORS header', () =>
    deployedWith({ ORIGINS: 'https://app.example, https://other.example' }, async () => {
      const page = (Origin: string) => requestRoute('/v1/bootstrap', { headers: { Origin } })
      const ours = await page('https://app.example')
      expect([ours.status, ours.headers.get('Access-Control-Allow-Origin')]).toEqual([
        200,
        'https://app.example',
      ])

      // Caches must not serve this answer to other origins.
      expect(ours.headers.get('Vary')).toContain('Origin')
      const theirs = await page('https://evil.example')
      expect([theirs.status, theirs.code]).toEqual([403, 'origin-denied'])

      // The page can read its refusal, but nothing else.
      expect(theirs.headers.get('Access-Control-Allow-Origin')).toBe('*')
      const health = await requestRoute('/health', { headers: { Origin: 'https://evil.example' } })
      expect(health.headers.get('Access-Control-Allow-Origin')).toBeNull()
      expect((await page('https://edge.example')).status).toBe(200)
      expect((await requestRoute('/v1/bootstrap')).status).toBe(200)
      const socket = await openRoomSocket('pages', { Origin: 'https://evil.example' })
      expect((await refusedFor(socket)).code).toBe('forbidden')
      await (await openRoomSocket('pages', { Origin: 'https://app.example' })).welcomed()
    }))

  const from = (country?: string, asn?: number) =>
    requestRoute('/v1/bootstrap', { cf: { country, asn } })

  it('allows or denies countries, and refuses unknown countries if there is an allow-list', async () => {
    await deployedWith({ COUNTRIES: 'DE,FR' }, async () => {
      expect((await from('DE')).status).toBe(200)
      expect((await from('US')).code).toBe('country-denied')
      expect((await requestRoute('/v1/bootstrap')).code).toBe('country-denied')
      expect((await requestRoute('/health')).status).toBe(200)
    })

    await deployedWith({ COUNTRIES: '!DE' }, async () => {
      expect((await from('DE')).code).toBe('country-denied')
      expect((await from('US')).status).toBe(200)
      expect((await requestRoute('/v1/bootstrap')).status).toBe(200)
    })
  })

  it('allows or denies autonomous systems', () =>
    deployedWith({ ASNS: '!64496,!64497' }, async () => {
      expect((await from('DE', 64_496)).code).toBe('asn-denied')
      expect((await from('DE', 64_498)).status).toBe(200)
    }))
})

describe('refusals', () => {
  it('are counted by code, over HTTP and on sockets', async () => {
    const of = (code: string, over: string) =>
      counters.refusals.values.get(`code="${code}",over="${over}"`) ?? 0
    const all = () => [of('not-found', 'http'), of('bad-request', 'socket')]
    const before = all()
    await requestRoute('/nothing')
    const response = await exports.default.fetch('https://edge.example/v1/rooms/a%0Ab', {
      headers: { Upgrade: 'websocket' },
    })
    await refusedFor(RoomSocket.of(response))
    expect(all()).toEqual(before.map((count) => count + 1))
  })
})
