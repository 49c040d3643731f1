// Tests load shedding in an overloaded isolate, with a frozen clock.

import { exports } from 'cloudflare:workers'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import {
  FLOOD_ADDRESS_BURST,
  FLOOD_PEER_BURST,
} from '../../../protocol/core/edge/rate-limit/load-shedder.ts'
import { counters } from '../../../workers/core/metrics/counters.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols, passFor } from '../../support/clients/passes.ts'
import { newPeer } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  codes,
  newAddress,
  newJoin,
  openRoomSocket,
  requestRoute,
} from '../admission/gate-requests.edge.ts'

beforeEach(() => void freezeClock())
afterEach(() => vi.restoreAllMocks())

describe('an overloaded isolate', () => {
  const PRESSED = { OVERLOAD_REQUESTS_PER_SECOND: 4 }
  const earlyCount = () => counters.refusals.values.get('code="rate-limited",over="early"') ?? 0

  it('allows each address enough requests for one page load, and refuses the rest', () =>
    deployedWith(PRESSED, async () => {
      // Moves to a new second, so that earlier requests do not count.
      vi.mocked(Date.now).mockReturnValue(Date.now() + 1_000)

      for (let n = 0; n < 4; n++) {
        expect((await requestRoute('/v1/bootstrap')).status).toBe(200)
      }

      const from = newAddress()
      const before = earlyCount()
      const asked = await codes(
        () => requestRoute('/v1/bootstrap', { from }),
        FLOOD_ADDRESS_BURST + 3,
      )
      expect(asked).toEqual([
        ...Array(FLOOD_ADDRESS_BURST).fill(undefined),
        ...Array(3).fill('rate-limited'),
      ])
      expect(earlyCount()).toBe(before + 3)
      const refused = await requestRoute('/v1/bootstrap', {
        from,
        headers: { Origin: 'https://app.example' },
      })
      expect(refused.status).toBe(429)
      expect(refused.headers.get('Retry-After')).toBe('1')
      expect(refused.error.retryAfterMs).toBeGreaterThan(0)

      // The CORS header lets pages read the reason for the refusal.
      expect(refused.headers.get('Access-Control-Allow-Origin')).toBe('*')
      expect(refused.headers.get('Access-Control-Expose-Headers')).toContain('Retry-After')
      expect(refused.headers.get('X-Request-Id')).toMatch(/^[0-9a-f-]{36}$/)
      expect((await requestRoute('/v1/bootstrap', { from: newAddress() })).status).toBe(200)

      // Requests without a client IP address, such as those in local development, are not limited.
      expect((await requestRoute('/v1/bootstrap')).status).toBe(200)
    }))

  it('answers preflights, because a browser sends its pass only after the preflight succeeds', () =>
    deployedWith({ ...PRESSED, ORIGINS: 'https://app.example' }, async () => {
      const from = newAddress()
      const preflight = (Origin: string) =>
        requestRoute('/v1/turn', {
          from,
          method: 'OPTIONS',
          headers: {
            Origin,
            'Access-Control-Request-Method': 'GET',
            'Access-Control-Request-Headers': 'authorization',
          },
        })

      const seen = ({ status, headers }: Awaited<ReturnType<typeof preflight>>) => [
        status,
        ...['Origin', 'Methods', 'Headers'].map((one) =>
          headers.get(`Access-Control-Allow-${one}`),
        ),
        headers.get('Access-Control-Max-Age'),
      ]

      for (let n = 0; n < 8; n++) {
        await requestRoute('/v1/bootstrap')
      }

      const within = seen(await preflight('https://app.example'))
      expect(within.slice(0, 2)).toEqual([204, 'https://app.example'])

      for (let n = 0; n < FLOOD_ADDRESS_BURST + 4; n++) {
        await requestRoute('/v1/bootstrap', { from })
      }

      const before = earlyCount()
      expect(seen(await preflight('https://app.example'))).toEqual(within)
      expect(seen(await preflight('https://evil.example'))[1]).toBeNull()
      expect(earlyCount()).toBe(before)
      expect((await requestRoute('/v1/turn', { from, method: 'OPTIONS' })).code).toBe(
        'rate-limited',
      )
    }))

  it('limits peers with a valid pass individually instead of by IP address', () =>
    deployedWith(PRESSED, async () => {
      const from = newAddress()
      for (let n = 0; n < FLOOD_ADDRESS_BURST + 4; n++) {
        await requestRoute('/v1/bootstrap', { from })
      }

      const upgrade = async (pass: { secret?: string; network?: string }) => {
        const offered = await createSubprotocols(newJoin(), pass)
        const headers = {
          Upgrade: 'websocket',
          'Sec-WebSocket-Protocol': offered.join(', '),
          'CF-Connecting-IP': from,
        }

        return exports.default.fetch('https://edge.example/v1/rooms/pressed', { headers })
      }

      const forged = await upgrade({ secret: 'B'.repeat(44) })
      expect([forged.status, forged.webSocket]).toEqual([429, null])
      expect((await upgrade({ network: 'elsewhere' })).status).toBe(429)
      const socket = await openRoomSocket('pressed', { 'CF-Connecting-IP': from })
      expect((await socket.next('welcome')).kind).toBe('welcome')
      const peer = newPeer()
      const Authorization = `Bearer ${await passFor(peer)}.dG9rZW4` // A token may follow the pass.
      const turns = () => requestRoute('/v1/turn', { from, headers: { Authorization } })
      const answered = await codes(turns, FLOOD_PEER_BURST + 1)
      expect(answered.slice(0, FLOOD_PEER_BURST)).not.toContain('rate-limited')
      expect(answered.at(-1)).toBe('rate-limited')
    }))

  it('refuses nothing if the limit is off', () =>
    deployedWith({ OVERLOAD_REQUESTS_PER_SECOND: 0 }, async () => {
      const from = newAddress()
      // The number of requests stays below the limit of Cloudflare’s own rate limiter.
      const asked = await codes(
        () => requestRoute('/v1/bootstrap', { from }),
        FLOOD_ADDRESS_BURST * 2,
      )
      expect(asked).not.toContain('rate-limited')
    }))
})
