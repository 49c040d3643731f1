// Tests for the rules that apply to all compatibility servers. Each server's edge tests run them.

import { exports } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { createToken } from '../../../client/core/login/create-token.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { TOKEN_SECRET } from '../clients/tokens.ts'
import { freezeClock } from '../time/frozen-clock.ts'
import { administered, asAdmin } from './admin.ts'
import { Metrics } from './metrics.ts'

export interface CompatRoute {
  readonly name: string
  /** The route's label in /metrics. */
  readonly pattern: string
  /**
   * Returns a path with a query. Sockets with different numbers must reach the same object without
   * replacing each other.
   */
  path(number: number): string
  /** The pattern that a token needs in `rooms`. */
  readonly room: string
  /** The token that the library sends even to an open edge. */
  readonly ownToken?: string
  /** A valid frame. */
  readonly frame: Uint8Array | string
  readonly malformed: string
}

let sockets = 0

async function open(
  route: CompatRoute,
  token = route.ownToken ?? '',
  headers: Readonly<Record<string, string>> = {},
) {
  const request = new Request(`https://edge.example${route.path(sockets++)}&token=${token}`, {
    headers: { Upgrade: 'websocket', ...headers },
  })
  const answer = await exports.default.fetch(request)
  const socket = answer.webSocket
  if (socket === null) {
    return { send() {}, closed: answer.text() }
  }

  const closed = new Promise<string>((resolve) =>
    socket.addEventListener('close', ({ reason }) => resolve(reason)),
  )
  socket.accept()

  return { send: (frame: Uint8Array | string) => socket.send(frame), closed }
}

/** Opens a socket, and resolves to the reason with which the edge refuses or closes it. */
async function closeReason(...args: Parameters<typeof open>): Promise<string> {
  const client = await open(...args)
  return client.closed
}

export async function later<Result>(ms: number, run: () => Promise<Result>): Promise<Result> {
  const clock = freezeClock(Date.now() + ms)
  return run().finally(() => clock.release())
}

export function testCompatRules(route: CompatRoute): void {
  testRefusals(route)
  testTokens(route)
}

function testRefusals(route: CompatRoute): void {
  const { name, malformed } = route

  it(`${name}: is refused unless FEATURES lists it`, () =>
    deployedWith({ FEATURES: '' }, async () => {
      expect(await closeReason(route)).toContain(`${name} is disabled; add FEATURES`)
    }))

  it(`${name}: refuses a page whose origin is not in ORIGINS`, () =>
    deployedWith({ ORIGINS: 'https://app.example' }, async () => {
      const client = await open(route, undefined, { Origin: 'https://other.example' })
      expect(await client.closed).toContain('ORIGINS')
    }))

  it(`${name}: limits the open sockets per IP address, and counts accepted sockets in /metrics`, () =>
    deployedWith({ SOCKETS_PER_ADDRESS_MAX: 1 }, async () => {
      const labels = { route: route.pattern, outcome: 'accepted' }
      const accepted = async () => (await Metrics.read()).value('waypost_upgrades_total', labels)
      const before = await accepted()
      const address = { 'CF-Connecting-IP': '203.0.113.1' }
      await open(route, undefined, address)
      expect(await closeReason(route, undefined, address)).toContain('edge-busy')
      expect(await accepted()).toBe(before + 1)
    }))

  it(`${name}: blacklists the IP address of a client that keeps sending malformed frames`, async () => {
    const address = { 'CF-Connecting-IP': '203.0.113.2' }

    // Leave out Cloudflare's rate limiter, which allows only 50 requests in these tests.
    await deployedWith({ RATE_LIMITER: undefined }, async () => {
      const bystander = await open(route, undefined, address)
      let reason = 'malformed'
      for (let i = 0; i < 90 && reason === 'malformed'; i++) {
        const client = await open(route, undefined, address)
        client.send(malformed)
        reason = await client.closed
      }

      expect([reason, await bystander.closed]).toEqual([
        expect.stringContaining('blacklisted'),
        'blacklisted',
      ])
    })
  })
}

function testTokens(route: CompatRoute): void {
  const { name, room, frame } = route
  const signToken = (access: object) => createToken(TOKEN_SECRET, { rooms: [room], ...access })

  if (route.ownToken === undefined) {
    it(`${name}: an open edge refuses a client with a token`, async () => {
      const client = await open(route, await signToken({}))
      expect(await client.closed).toContain('the edge is open to everyone')
    })
  }

  it(`${name}: a closed edge requires a token for the room, and closes the socket when the token expires`, () =>
    deployedWith({ TOKEN_SECRET }, async () => {
      for (const token of [
        'forged',
        await signToken({ rooms: ['other'] }),
        await signToken({ rights: ['join'] }),
      ]) {
        expect(await closeReason(route, token)).toContain('not-allowed')
      }

      const client = await open(
        route,
        await signToken({ expiresAt: new Date(Date.now() + 60_000) }),
      )
      await later(61_000, async () => {
        client.send(frame)
        expect(await client.closed).toBe('lease-ended')
      })
    }))

  it(`${name}: closes a blacklisted user's socket, and refuses the user's next connection`, () =>
    administered(
      async () => {
        const token = await signToken({ userId: 'mallory' })
        const client = await open(route, token)
        const listing = await asAdmin('POST', '/network/blacklist', {
          compatUser: 'mallory',
          reason: 'admin',
        })
        expect(listing.status).toBe(201)
        expect(await closeReason(route, token)).toContain('blacklisted')
        await later(600_000, async () => {
          client.send(frame)
          expect(await client.closed).toBe('blacklisted')
        })
      },
      { TOKEN_SECRET },
    ))
}
