// Tests the blacklist in workerd: manual and automatic bans, where they are enforced, and who may
// use the admin routes.

import { env } from 'cloudflare:workers'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { setSocketCaller } from '../../../../protocol/core/access/socket-caller.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  SUBPROTOCOL,
} from '../../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../../protocol/core/wire/frames.ts'
import { blacklistClient } from '../../../../protocol/features/admin/blacklist/blacklist-cache.ts'
import {
  BAN_UNTIL_MS_MAX,
  LONG_COPY_AGE_MS,
  MESSAGES_PER_CHECK,
  SHORT_COPY_AGE_MS,
} from '../../../../protocol/features/admin/blacklist/limits.ts'
import { JOIN_HEADER } from '../../../../protocol/rooms/upgrade-headers.ts'
import {
  fetchEdge,
  newPeer as newIdentity,
  putValue,
  randomBytes,
} from '../../../dht/edge/http.edge.ts'
import { MailSocket } from '../../../mail/edge/socket.edge.ts'
import { newOwner } from '../../../mail/support/participants.ts'
import { deployedWith, roomObject } from '../../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols, passFor } from '../../../support/clients/passes.ts'
import { ADMIN, ADMIN_TOKEN, administered, asAdmin } from '../../../support/edge/admin.ts'
import {
  createJoinFrame,
  newPeer,
  RoomSocket,
  refusedFor,
  upgrade,
} from '../../../support/edge/socket.ts'
import { freezeClock, shiftClock } from '../../../support/time/frozen-clock.ts'
import { banPeer, findListing, unbanPeer } from './listings.edge.ts'

const BLACKLISTED = { code: CLOSE_CODE_BASE + REFUSAL.blacklisted, reason: 'blacklisted' }
const isListed = async (peer: Uint8Array, network: string) =>
  (await findListing(peer, network)) !== undefined

describe('a peer that an administrator has banned', () => {
  it('is listed with the reason and expiry time of the ban, and cannot join rooms in that network', () =>
    administered(async () => {
      const [peer, network] = [newPeer(), 'by-hand']
      const untilMs = Date.now() + 3_600_000
      const { status, body } = await banPeer(peer, network, {
        untilMs,
        note: 'spoke of nothing else',
      })
      const entry = {
        id: peerIdText(peer),
        reason: 'admin',
        source: 'admin',
        sinceMs: expect.any(Number),
        untilMs,
        offences: {},
        note: 'spoke of nothing else',
      }

      expect([status, body]).toEqual([201, entry])
      expect((await asAdmin('GET', `/network/blacklist?network=${network}`)).body).toEqual({
        network,
        entries: [entry],
      })
      const socket = await RoomSocket.join('a room', peer, { network })
      const { retryAfterMs } = await socket.next('refusal')
      expect(await socket.closing()).toMatchObject(BLACKLISTED)
      expect(Math.abs(Date.now() + retryAfterMs - untilMs)).toBeLessThan(60_000)
      expect((await (await RoomSocket.join('a room', peer)).welcomed()).roster).toEqual([])
    }))

  it('can be banned until the latest valid date, but not beyond it', () =>
    administered(async () => {
      const [peer, network] = [newPeer(), 'last-day']
      expect((await banPeer(peer, network, { untilMs: BAN_UNTIL_MS_MAX + 1 })).status).toBe(400)
      expect((await banPeer(peer, network, { untilMs: BAN_UNTIL_MS_MAX })).status).toBe(201)
      const pass = { Authorization: `Bearer ${await passFor(peer, { network })}` }
      const { status, body } = await asAdmin('GET', `/v1/turn?network=${network}`, undefined, pass)
      const { error } = body
      expect([status, error.code]).toEqual([403, 'blacklisted'])
      expect(error.message).toContain('+275760-09-13')
    }))

  it('is disconnected from its room and its mailbox when it next sends something', () =>
    administered(async () => {
      const network = 'put-out'
      const owner = await newOwner(network)
      const alice = await RoomSocket.join('hall', newPeer(), { network })
      const mallory = await RoomSocket.join('hall', owner.id, { network })
      await mallory.welcomed()
      const home = await MailSocket.owner(owner)
      await home.next('ready')

      // This bans the peer without notifying the room, as happens when another object reports the
      // peer.
      await blacklistClient(env as never, network).ban(owner.id, {
        reason: 'flooding',
        untilMs: null,
      })
      const clock = shiftClock(LONG_COPY_AGE_MS)
      home.send({ kind: 'ack', ids: [] })
      expect(await home.closing()).toMatchObject(BLACKLISTED)
      mallory.send({ kind: 'relay', address: 0, payload: Uint8Array.of(1) })
      expect(await refusedFor(mallory)).toMatchObject({ code: 'blacklisted', closed: BLACKLISTED })
      clock.release()
      await alice.nextMember('revoked')
      const again = await MailSocket.owner(owner)
      expect(await again.closing()).toMatchObject(BLACKLISTED)
    }))

  it('is removed from a busy room within 30 s even if it sends nothing, while other peers stay connected', async () => {
    const [network, peer] = ['busy', newPeer()]
    const owner = await newOwner(network)
    const mallory = await RoomSocket.join('hall', peer, { network })
    const alice = await RoomSocket.join('hall', owner.id, { network })
    const home = await MailSocket.owner(owner)
    await Promise.all([mallory.welcomed(), alice.welcomed(), home.next('ready')])

    // This bans the peer without notifying the room, as happens when another object reports the
    // peer.
    await blacklistClient(env as never, network).ban(peer, { reason: 'flooding', untilMs: null })
    shiftClock(SHORT_COPY_AGE_MS)

    for (let n = 0; n < MESSAGES_PER_CHECK; n++) {
      alice.send({ kind: 'relay', address: 0, payload: Uint8Array.of(1) })
    }

    expect(await mallory.closing()).toMatchObject(BLACKLISTED)
    await alice.nextMember('revoked')
    await (await MailSocket.owner(owner)).next('ready')
  })

  it('cannot write to the DHT, but can still read from it', () =>
    administered(async () => {
      const peer = await newIdentity()
      expect((await putValue(peer, randomBytes(9))).status).toBe(201)
      await banPeer(peer.id, 'default')
      const refused = await putValue(peer, randomBytes(9))
      const { error } = (await refused.json()) as { error: { code: string; message: string } }
      expect([refused.status, error.code]).toEqual([403, 'blacklisted'])
      expect(error.message).toMatch(/until an administrator removes it$/)
      expect((await fetchEdge('/v1/dht/providers/bafkqaaa')).status).not.toBe(403)
    }))

  it('can join again after its blacklist entry is removed', () =>
    administered(async () => {
      const [peer, network] = [newPeer(), 'taken-off']
      await banPeer(peer, network)
      expect(await refusedFor(await RoomSocket.join('a room', peer, { network }))).toMatchObject({
        code: 'blacklisted',
      })
      expect((await unbanPeer(peer, network)).status).toBe(204)
      expect((await unbanPeer(peer, network)).body.error.code).toBe('no-such-listing')
      await (await RoomSocket.join('another room', peer, { network })).welcomed()
    }))

  it('is refused by the room object itself, not only by the Worker', () =>
    administered(async () => {
      const [peer, network] = [newPeer(), 'zero-trust']
      await banPeer(peer, network)
      const headers = {
        Upgrade: 'websocket',
        'Sec-WebSocket-Protocol': SUBPROTOCOL,
        [JOIN_HEADER]: toBase64url(encode(createJoinFrame(peer))),
      }

      const url = new URL('https://edge.example/')
      setSocketCaller(url, { peer: toBase64url(peer), payer: 'local' })
      const enters = () => roomObject('direct', network).fetch(url, { headers } as never)
      expect(await refusedFor(RoomSocket.of((await enters()) as never))).toMatchObject({
        code: 'blacklisted',
      })
    }))
})

describe('a peer that commits offences', () => {
  const SLIPS = 10
  /** Only an edge may send this frame. */
  const MISPLACED = encode({ kind: 'refusal', code: 'internal', refusedType: 0, retryAfterMs: 0 })

  it('is banned for one minute and disconnected from all its rooms after fifty misplaced frames', () =>
    administered(async () => {
      const [peer, network] = [newPeer(), 'offenders']
      const elsewhere = await RoomSocket.join('silent', peer, { network })
      const mallory = await RoomSocket.join('slips', peer, { network })
      await mallory.welcomed()

      for (let n = 0; n < SLIPS; n++) {
        mallory.sendBytes(MISPLACED)
      }

      await mallory.settled()
      expect(await isListed(peer, network)).toBe(false)

      for (let n = 0; n < 4 * SLIPS; n++) {
        mallory.sendBytes(MISPLACED)
      }

      expect(await mallory.closing()).toMatchObject(BLACKLISTED)
      expect(await elsewhere.closing()).toMatchObject(BLACKLISTED)
      const { body } = await asAdmin('GET', `/network/blacklist?network=${network}`)
      expect(body.entries).toMatchObject([
        {
          id: peerIdText(peer),
          reason: 'unexpected',
          source: 'automatic',
          offences: { unexpected: 50 },
        },
      ])

      const [{ sinceMs, untilMs }] = body.entries as [{ sinceMs: number; untilMs: number }]
      expect(untilMs - sinceMs).toBe(60_000)
    }))

  it('is banned immediately for flooding a room, and cannot rejoin that room', async () => {
    await deployedWith({ ROOM_TOKENS_PER_SECOND: 1 }, async () => {
      const [peer, network] = [newPeer(), 'flooders']
      const mallory = await RoomSocket.join('flood', peer, { network })
      await mallory.welcomed()

      // The clock is frozen, so that even on a slow machine all messages arrive within the same
      // second.
      const clock = freezeClock()
      for (let n = 0; n < 1_010; n++) {
        mallory.sendBytes(Uint8Array.of(0x20, 0, 0, 0, 0))
      }

      expect((await mallory.closing()).reason).toBe('flooding')
      await expect.poll(() => isListed(peer, network)).toBe(true)

      // With the clock frozen, the room still considers the empty blacklist that it fetched earlier
      // to be fresh.
      const enters = async () => {
        const again = await RoomSocket.join('flood', peer, { network })
        return (await again.closing()).reason
      }

      // The first attempt may be admitted and then disconnected. The second is refused, because the
      // room now knows of the ban.
      expect(await enters()).toBe('blacklisted')
      expect(await enters()).toBe('blacklisted')
      clock.release()
    })
  })

  it('is banned for storing DHT records under the wrong key', async () => {
    const peer = await newIdentity()
    for (let n = 0; n < 6; n++) {
      expect(await badlyPut(peer)).toBe('wrong-key')
    }

    await expect.poll(() => isListed(peer.id, 'default')).toBe(true)
  })

  it('is not banned if someone else committed the offences with a forged pass in its name', async () => {
    const [peer, network] = [newPeer(), 'framed']
    const offered = await createSubprotocols(createJoinFrame(peer, { metadata: peer }), {
      network,
      secret: 'B'.repeat(44),
    })

    for (let n = 0; n < 12; n++) {
      const socket = RoomSocket.of(await upgrade(`/v1/rooms/framing?network=${network}`, offered))
      socket.sendBytes(Uint8Array.of(0xee))
      expect((await socket.closing()).reason).toBe('pass-forged')
    }

    expect(await isListed(peer, network)).toBe(false)
  })
})

async function badlyPut(as: Awaited<ReturnType<typeof newIdentity>>): Promise<string> {
  const response = await fetchEdge(
    '/v1/dht/records/bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku',
    {
      as,
      method: 'PUT',
      body: randomBytes(20),
    } as Parameters<typeof fetchEdge>[1],
  )

  return ((await response.json()) as { error: { code: string } }).error.code
}

describe('admin routes', () => {
  const PATHS = [
    ['GET', '/network/blacklist'],
    ['POST', '/network/blacklist'],
    ['DELETE', `/network/blacklist/${peerIdText(newPeer())}`],
    ['GET', '/network/audit'],
  ] as const

  it.each(PATHS)('%s %s: requires the admin token', async (method, path) => {
    const code = async (headers: object) => {
      const { status, body } = await asAdmin(method, path, undefined, headers)
      return [status, body.error.code]
    }
    expect(await code(ADMIN)).toEqual([501, 'admin-off'])
    await administered(async () => {
      expect(await code({})).toEqual([401, 'admin-missing'])
      expect(await code({ Authorization: 'Basic abc' })).toEqual([401, 'admin-missing'])
      const almost = `${ADMIN.Authorization.slice(0, -1)}x`
      const from = { 'CF-Connecting-IP': `192.0.2.${PATHS.findIndex((one) => one[1] === path)}` }
      expect(await code({ Authorization: almost, ...from })).toEqual([403, 'admin-wrong'])
    })
  })

  it('the correct admin token is accepted even if wrong tokens come from the same IP address', () =>
    administered(async () => {
      const from = { 'CF-Connecting-IP': '198.51.100.7' }
      const guess = (token: string) =>
        asAdmin('GET', '/network/audit', undefined, { ...from, Authorization: `Bearer ${token}` })

      for (let n = 0; n < 15; n++) {
        expect((await guess(`${n}`)).status).toBe(403)
        expect((await guess(ADMIN_TOKEN)).status).toBe(200)
      }
    }))

  it('POST /network/blacklist bans in the network of its query, unless the body names another', () =>
    administered(async () => {
      const peer = newPeer()
      const ban = { id: peerIdText(peer), reason: 'admin' }
      const post = (body: object) => asAdmin('POST', '/network/blacklist?network=acme', body)

      expect((await post({ ...ban, network: 'default' })).status).toBe(400)
      expect((await post(ban)).status).toBe(201)

      const socket = await RoomSocket.join('a room', peer, { network: 'acme' })
      expect(await socket.closing()).toMatchObject(BLACKLISTED)
      expect(await findListing(peer, 'default')).toBeUndefined()
    }))

  it('POST /network/blacklist rejects malformed bodies', () =>
    administered(async () => {
      const id = peerIdText(newPeer())
      const good = { network: 'bodies', id, reason: 'flooding' }
      for (const wrong of [
        { ...good, id: 'bob' },
        { ...good, network: '-' },
        { ...good, reason: 'because' },
        { ...good, reason: undefined },
        { ...good, untilMs: 1 },
        { ...good, untilMs: 'tomorrow' },
        { ...good, untilMs: 1e20 },
        { ...good, note: 5 },
        { ...good, note: 'x'.repeat(501) },
        { ...good, unknown: 1 },
        [good],
        'null',
        '{',
      ]) {
        const { status, body } = await asAdmin('POST', '/network/blacklist', wrong)
        expect([status, body.error.code], JSON.stringify(wrong)).toEqual([400, 'malformed'])
      }

      const long = await asAdmin('POST', '/network/blacklist', { ...good, note: 'x'.repeat(5_000) })
      expect([long.status, long.body.error.code]).toEqual([413, 'too-large'])
      const text = await asAdmin('POST', '/network/blacklist', good, {
        ...ADMIN,
        'Content-Type': 'text/plain',
      })
      expect(text.body.error.code).toBe('unsupported-media-type')
    }))

  it('POST /network/blacklist responds to random bodies with a documented error', () =>
    administered(() =>
      fc.assert(
        fc.property(fc.oneof(fc.json(), fc.string(), fc.base64String()), async (body) => {
          const { status, body: answer } = await asAdmin('POST', '/network/blacklist', body)
          expect([400, 413]).toContain(status)
          expect(['malformed', 'too-large']).toContain(answer.error.code)
        }),
        { numRuns: 100, seed: 1 },
      ),
    ))
})
