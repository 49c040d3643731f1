// Tests the protection feature in a real Worker: address lists, the stages of an attack, and the
// connection cap.

import { afterEach, expect, it, vi } from 'vitest'
import {
  PROOF_OF_WORK_BITS_MAX,
  PROOF_OF_WORK_BYTES,
} from '../../../../protocol/core/admission/limits.ts'
import {
  encodePassRequest,
  hashAudience,
  makeClientChallenge,
  roomSocketBinding,
} from '../../../../protocol/core/admission/pass-request.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { platformSuite } from '../../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import { derivePeerId, deriveSessionId } from '../../../../protocol/core/identity/keys.ts'
import { RECOUNT_EVERY_MS } from '../../../../protocol/features/admin/protection/attack-detector.ts'
import { joinSubprotocols } from '../../../../protocol/rooms/upgrade-headers.ts'
import { codes, openRoomSocket, requestRoute } from '../../../core/admission/gate-requests.edge.ts'
import { askWith, deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../../support/clients/passes.ts'
import { ADMIN, administered, asAdmin } from '../../../support/edge/admin.ts'
import {
  createJoinFrame,
  newPeer,
  RoomSocket,
  refusedFor,
  upgrade,
} from '../../../support/edge/socket.ts'
import { service } from '../../monitoring/network.edge.ts'

const ORIGIN = 'https://edge.example'
const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
const suite = await platformSuite(crypto.subtle as unknown as Subtle)
const { hash, signatures } = suite
const key = await signatures.signingKey(random(32))

afterEach(() => void vi.useRealTimers())

async function passRequest(network: string, socket?: Uint8Array) {
  const audience = await hashAudience(hash, ORIGIN, network)
  const body = await encodePassRequest(
    makeClientChallenge(Date.now(), random),
    audience,
    new Uint8Array(PROOF_OF_WORK_BYTES),
    key,
    socket,
  )

  return { method: 'POST', body }
}

const alerts = async () => JSON.stringify((await asAdmin('GET', '/network/metrics')).body.alerts)

it('the ADDRESSES setting blocks HTTP requests and sockets from denied addresses, except for requests to /health', () =>
  deployedWith({ ADDRESSES: '!192.0.2.0/24' }, async () => {
    expect((await requestRoute('/v1/bootstrap', { from: '192.0.2.9' })).code).toBe('address-denied')
    expect(
      (await refusedFor(await openRoomSocket('lobby', { 'CF-Connecting-IP': '192.0.2.9' }))).code,
    ).toBe('forbidden')
    expect((await requestRoute('/v1/bootstrap', { from: '192.0.3.9' })).status).toBe(200)
    expect((await requestRoute('/health', { from: '192.0.2.9' })).status).toBe(200)
  }))

it('an invalid ADDRESSES setting is reported in every response', () =>
  deployedWith({ ADDRESSES: '192.0.2.0/40' }, async () => {
    expect((await requestRoute('/v1/bootstrap', { from: '192.0.2.9' })).error.message).toMatch(
      /^ADDRESSES must be/,
    )
  }))

it('attackers must do the hardest proof of work and are then blocked, unless they have a pass or the admin token', () =>
  administered(
    async () => {
      vi.useFakeTimers({ toFake: ['Date'] })
      const bot = { 'User-Agent': 'bot <!channel> `' }
      let sent = 0
      const turn = (from: string, headers = {}) =>
        requestRoute('/v1/turn', { from, headers: { ...bot, ...headers } })
      const attack = () => codes(() => turn(`198.51.100.${sent++ % 50}`), 100)
      const difficulty = async (headers: Record<string, string>) =>
        JSON.parse((await requestRoute('/v1/bootstrap', { from: '192.0.2.1', headers })).text)
          .difficulty
      const newPass = async (headers: Record<string, string>) =>
        requestRoute('/v1/passes', {
          ...(await passRequest('default')),
          from: '192.0.2.1',
          headers,
        })

      await attack()
      expect([await difficulty(bot), await difficulty({})]).toEqual([PROOF_OF_WORK_BITS_MAX, 0])
      expect([(await newPass(bot)).code, (await newPass({})).status]).toEqual(['expired', 200])
      await expect.poll(alerts).toMatch(/An attack on \/v1\/turn .* agent bot \?\?channel\? \?`/)

      for (let window = 0; window < 3; window++) {
        vi.setSystemTime(Date.now() + 20_000)
        await attack()
      }

      const tries = await codes(() => turn('192.0.2.2'), 9)
      expect(tries).toEqual([...Array(8).fill('pass-missing'), 'rate-limited'])
      expect(
        (await turn('192.0.2.2', { Authorization: `Bearer ${await passFor(newPeer())}` })).status,
      ).toBe(200)
      expect(
        (
          await turn('192.0.2.2', {
            Authorization: `Bearer ${await passFor(newPeer(), { secret: 'B'.repeat(43).concat('A') })}`,
          })
        ).code,
      ).toBe('rate-limited')

      expect((await turn('192.0.2.2', ADMIN)).code).toBe('pass-malformed')
      expect((await turn('192.0.2.2', { 'User-Agent': 'user' })).code).toBe('pass-missing')

      vi.setSystemTime(Date.now() + 600_000)
      expect([(await turn('192.0.2.2')).code, await difficulty(bot)]).toEqual(['pass-missing', 0])
    },
    { ATTACK_SENSITIVITY: 'high' },
  ))

it('a flood raises an alert even if every request has a different pattern', () =>
  administered(
    async () => {
      vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 3_600_000 })

      for (let sent = 0; sent < 400; sent++) {
        await requestRoute('/v1/turn', {
          from: `198.51.100.${sent % 50}`,
          headers: { 'User-Agent': `${sent}` },
        })
      }

      await expect.poll(alerts).toContain('A flood with no common pattern')
    },
    { ATTACK_SENSITIVITY: 'high' },
  ))

it('a full network admits only peers that already have a pass, and issues new passes again once peers have left', () =>
  administered(
    async () => {
      vi.useFakeTimers({ toFake: ['Date'] })
      const newPass = async (network: string) => {
        vi.setSystemTime(Date.now() + RECOUNT_EVERY_MS)
        return (
          (await requestRoute(`/v1/passes?network=${network}`, await passRequest(network))).code ??
          'given'
        )
      }

      const join = async (room: string) => {
        const member = await RoomSocket.join(room, newPeer(), { network: 'capped' })
        await member.welcomed()
        return member
      }

      // Polling for a pass would move the clock, until the silent members time out.
      const hasCounted = (count: number) =>
        expect.poll(() => service.countRoomMembers('capped')).toBe(count)

      const members = await Promise.all(['a', 'a', 'b', 'c'].map(join))
      await hasCounted(4)
      expect(await newPass('capped')).toBe('given')
      await expect.poll(alerts).toContain('`capped` has 4 of 5')

      members.push(await join('c'))
      await hasCounted(5)
      expect(await newPass('capped')).toBe('edge-busy')
      expect(await newPass('other')).toBe('given')

      const visitor = createJoinFrame(await derivePeerId(hash, key.publicKey))
      const { body } = await passRequest(
        'capped',
        roomSocketBinding('a', await deriveSessionId(suite.hash, visitor.peer, visitor.session)),
      )
      const answer = await upgrade(
        '/v1/rooms/a?network=capped',
        joinSubprotocols(visitor, toBase64url(body)),
      )
      expect((await refusedFor(RoomSocket.of(answer))).code).toBe('edge-busy')
      members.push(await join('d'))

      for (const member of members) {
        member.close()
      }

      await hasCounted(0)
      expect(await newPass('capped')).toBe('given')
    },
    { CONNECTIONS_MAX: 5 },
  ))

it('with CONNECTIONS_MAX set, no pass is issued while the metrics service is unreachable', async () => {
  const broken = { getByName: () => ({ run: () => Promise.reject(new Error('gone')) }) }
  const answer = await askWith(
    { CONNECTIONS_MAX: 5, SERVICE_OBJECTS: broken },
    `${ORIGIN}/v1/passes?network=silent`,
    await passRequest('silent'),
  )

  expect(await answer.json()).toMatchObject({
    error: { code: 'edge-busy', message: expect.stringContaining('cannot count') },
  })
})
