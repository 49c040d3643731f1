// Tests that a first-time visitor needs only one socket to join a room: it signs a pass request,
// and the room issues the pass.

import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { type Challenge, readChallenge } from '../../../protocol/core/admission/challenge.ts'
import {
  PROOF_OF_WORK_BYTES,
  PROOF_OF_WORK_PUZZLES,
} from '../../../protocol/core/admission/limits.ts'
import {
  encodePassRequest,
  hashAudience,
  makeClientChallenge,
  roomSocketBinding,
} from '../../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { IdentityKind } from '../../../protocol/core/crypto/suite.ts'
import { derivePeerId, deriveSessionId } from '../../../protocol/core/identity/keys.ts'
import type { JoinFrame } from '../../../protocol/core/wire/frames.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { readPass } from '../../support/clients/passes.ts'
import { createJoinFrame, newPeer, RoomSocket, refusedFor } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const ORIGIN = 'https://edge.example'
const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
const suite = await platformSuite(crypto.subtle as unknown as Subtle)
const { hash, signatures } = suite

interface Visitor {
  readonly join: JoinFrame
  request(made?: {
    room?: string
    network?: string
    origin?: string
    session?: Uint8Array
    challenge?: Challenge
  }): Promise<string>
}

async function newVisitor(kind: IdentityKind = 'ephemeral'): Promise<Visitor> {
  const key = await signatures.signingKey(random(32), kind)
  const peer = await derivePeerId(hash, key.publicKey)
  const join = createJoinFrame(peer)

  return {
    join,
    request: async ({
      room = 'lobby',
      network = 'default',
      origin = ORIGIN,
      session,
      challenge,
    } = {}) => {
      const answered = challenge ?? makeClientChallenge(Date.now(), random)
      const audience = await hashAudience(hash, origin, network)
      const proofOfWork = await proofOfWorkOf(answered, audience, peer)
      const socket = roomSocketBinding(
        room,
        session ?? (await deriveSessionId(suite.hash, peer, join.session)),
      )

      return toBase64url(await encodePassRequest(answered, audience, proofOfWork, key, socket))
    },
  }
}

async function proofOfWorkOf(
  challenge: Challenge,
  audience: Uint8Array,
  peer: Uint8Array,
): Promise<Uint8Array> {
  if (challenge.bits === 0) {
    return new Uint8Array(PROOF_OF_WORK_BYTES)
  }

  const binding = await proofOfWorkBinding(hash, audience, peer)
  const searcher = nonceSearcher(
    sha256Block(),
    challenge.bytes,
    binding,
    challenge.bits,
    PROOF_OF_WORK_PUZZLES,
  )

  while (!searcher.step(10_000)) {}
  return searcher.proofOfWork()
}

/** Opens a socket to the room `lobby`, optionally from the given IP address. */
async function enter(join: JoinFrame, pass: string, address?: string): Promise<RoomSocket> {
  const headers = new Headers({
    Upgrade: 'websocket',
    'Sec-WebSocket-Protocol': joinSubprotocols(join, pass).join(', '),
  })

  if (address !== undefined) {
    headers.set('CF-Connecting-IP', address)
  }

  return RoomSocket.of(await exports.default.fetch(`${ORIGIN}/v1/rooms/lobby`, { headers }), join)
}

async function challengeOf(socket: RoomSocket): Promise<Challenge> {
  const { code, closed } = await refusedFor(socket)
  const [name, text = ''] = closed.reason.split(' ')
  expect([code, name]).toEqual(['pass-expired', 'pass-expired'])
  const challenge = readChallenge(fromBase64url(text) ?? new Uint8Array())
  if (challenge === undefined) {
    throw new Error(`no challenge in "${closed.reason}"`)
  }

  return challenge
}

describe('a first-time visitor', () => {
  it.each(['ephemeral', 'persistent'] as const)(
    'joins with a signed request, and gets its pass from the room (%s)',
    async (kind) => {
      const { join, request } = await newVisitor(kind)
      const first = await enter(join, await request())
      const { pass } = await first.next('pass')
      expect(readPass(pass)).toMatchObject({ subject: join.peer })
      await first.welcomed()
      await (await enter(join, pass)).welcomed()
    },
  )

  it('learns the time from the edge if its clock is wrong, and joins on the second attempt', async () => {
    const { join, request } = await newVisitor()
    for (const wrongMs of [-120_000, 86_400_000]) {
      const challenge = makeClientChallenge(Date.now() + wrongMs, random)
      const told = await challengeOf(await enter(join, await request({ challenge })))
      expect(Math.abs(told.timeMs - Date.now())).toBeLessThan(10_000)
      await (await enter(join, await request({ challenge: told }))).welcomed()
    }
  })

  it('must do a proof of work if its IP address has used up its free passes', async () => {
    freezeClock()
    await deployedWith({ FREE_PASSES_PER_HOUR: '2', PROOF_OF_WORK_BITS: '3' }, async () => {
      const address = '192.0.2.77'
      for (let visit = 0; visit < 2; visit++) {
        const { join, request } = await newVisitor()
        await (await enter(join, await request(), address)).welcomed()
      }

      const { join, request } = await newVisitor()
      const challenge = await challengeOf(await enter(join, await request(), address))
      expect(challenge.bits).toBeGreaterThanOrEqual(3)
      const idle = { ...challenge, bits: 0 }
      expect(
        (await refusedFor(await enter(join, await request({ challenge: idle }), address))).code,
      ).toBe('pass-malformed')
      await (await enter(join, await request({ challenge }), address)).welcomed()
      const other = await newVisitor()
      await (await enter(other.join, await other.request(), '192.0.2.78')).welcomed()
    })
  })

  it('must do a proof of work if the edge issues no free passes', async () => {
    await deployedWith({ FREE_PASSES_PER_HOUR: '0', PROOF_OF_WORK_BITS: '2' }, async () => {
      const { join, request } = await newVisitor()
      const challenge = await challengeOf(await enter(join, await request()))
      expect(challenge.bits).toBeGreaterThanOrEqual(2)
      await (await enter(join, await request({ challenge }))).welcomed()
    })
  })
})

describe('a signed pass request', () => {
  it('cannot be replayed to open a second socket', async () => {
    const { join, request } = await newVisitor()
    const signed = await request()
    const first = await enter(join, signed)
    await first.welcomed()
    expect((await refusedFor(await enter(join, signed))).code).toBe('pass-expired')
    expect(first.closed).toBeUndefined()
  })

  it('is invalid for another room, session, network, edge or peer', async () => {
    const { join, request } = await newVisitor()
    const made = [
      { room: 'another' },
      { session: random(join.session.length) },
      { network: 'another' },
      { origin: 'https://another.example' },
    ]

    for (const elsewhere of made) {
      expect((await refusedFor(await enter(join, await request(elsewhere)))).code).toBe(
        'pass-malformed',
      )
    }

    const thief = { ...join, peer: newPeer() }
    expect((await refusedFor(await enter(thief, await request()))).code).toBe('pass-malformed')
  })

  it('cannot be exchanged for a pass over HTTP', async () => {
    const { request } = await newVisitor()
    const body = fromBase64url(await request()) as Uint8Array<ArrayBuffer>
    const response = await exports.default.fetch(`${ORIGIN}/v1/passes`, { method: 'POST', body })
    expect([response.status, await response.json()]).toMatchObject([
      403,
      { error: { code: 'wrong-signature' } },
    ])
  })
})

it('the edge verifies signed pass requests only while the client’s IP address has free passes left', async () => {
  freezeClock()
  await deployedWith({ FREE_PASSES_PER_HOUR: '3' }, async () => {
    const { join, request } = await newVisitor()
    const codes: string[] = []

    for (let attempt = 0; attempt < 5; attempt++) {
      const forged = await request({ room: 'another' })
      codes.push((await refusedFor(await enter(join, forged, '192.0.2.79'))).code)
    }

    expect(codes).toEqual([...Array(3).fill('pass-malformed'), ...Array(2).fill('pass-expired')])
  })
})
