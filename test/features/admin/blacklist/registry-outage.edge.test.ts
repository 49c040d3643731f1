// Tests that the edge stays available and enforces its cached bans while the blacklist cannot be
// read (decision 3).

import { env, exports } from 'cloudflare:workers'
import { expect, it } from 'vitest'
import { readChallenge } from '../../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../../../protocol/core/admission/limits.ts'
import { encodePassRequest } from '../../../../protocol/core/admission/pass-request.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../../protocol/core/admission/proof-of-work-solver.ts'
import { fromBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { platformSuite } from '../../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../../protocol/core/crypto/subtle-crypto.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { bidForPass } from '../../../support/clients/passes.ts'
import { administered } from '../../../support/edge/admin.ts'
import { newPeer, RoomSocket, refusedFor } from '../../../support/edge/socket.ts'
import { banPeer } from './listings.edge.ts'

const ORIGIN = 'https://edge.example'
const { hash, signatures } = await platformSuite(crypto.subtle as unknown as Subtle)

/**
 * Runs a function while every call to a blacklist object fails, as when the platform cannot start
 * the object.
 */
async function withoutBlacklists<T>(run: () => Promise<T>): Promise<T> {
  const bindings = env as unknown as Record<string, unknown>
  const { SERVICE_OBJECTS } = bindings
  const away = () => Promise.reject(new Error('the object cannot be reached'))
  const stub = new Proxy({}, { get: () => away })
  bindings.SERVICE_OBJECTS = { getByName: () => stub }

  try {
    return await run()
  } finally {
    bindings.SERVICE_OBJECTS = SERVICE_OBJECTS
  }
}

const newKey = () => signatures.signingKey(crypto.getRandomValues(new Uint8Array(32)))

async function asksForPass(network: string, signing = newKey()) {
  const key = await signing
  const boot = await exports.default.fetch(`${ORIGIN}/v1/bootstrap?network=${network}`)
  const bytes = fromBase64url(
    ((await boot.json()) as { challenge: string }).challenge,
  ) as Uint8Array
  const challenge = readChallenge(bytes)
  if (challenge === undefined) {
    throw new Error('no challenge')
  }

  const bid = await bidForPass(hash, ORIGIN, network, key.publicKey)
  const searcher = nonceSearcher(
    sha256Block(),
    bytes,
    bid.binding,
    challenge.bits,
    PROOF_OF_WORK_PUZZLES,
  )

  while (!searcher.step(10_000)) {}
  const body = await encodePassRequest(challenge, bid.audience, searcher.proofOfWork(), key)
  const init = { method: 'POST', body, headers: { 'Content-Type': 'application/octet-stream' } }
  const answer = await exports.default.fetch(
    `${ORIGIN}/v1/passes?network=${network}`,
    init as never,
  )

  return {
    status: answer.status,
    body: (await answer.json()) as { error?: { code: string; message: string } },
    bid,
  }
}

it('a new pass is issued while the blacklist cannot be read', () =>
  deployedWith({ PROOF_OF_WORK_BITS: '3' }, async () => {
    expect((await withoutBlacklists(() => asksForPass('unjudged'))).status).toBe(200)
  }))

it('an existing pass is accepted while the blacklist cannot be read', () =>
  withoutBlacklists(async () => {
    await (await RoomSocket.join('unjudged', newPeer(), { network: 'unjudged-rooms' })).welcomed()
  }))

it('a banned peer is still refused while the blacklist cannot be read', () =>
  administered(async () => {
    const peer = newPeer()
    await banPeer(peer, 'unjudged-listed')
    await withoutBlacklists(async () => {
      const socket = await RoomSocket.join('unjudged', peer, { network: 'unjudged-listed' })
      expect((await refusedFor(socket)).code).toBe('blacklisted')
    })
  }))

it('a banned peer is refused a pass, and the error says when the ban ends', () =>
  administered(
    async () => {
      const key = newKey()
      expect((await asksForPass('judged', key)).status).toBe(200)
      const { bid } = await asksForPass('judged', key)
      await banPeer(bid.subject, 'judged', { untilMs: 4_000_000_000_000 })
      const { status, body } = await asksForPass('judged', key)
      expect([status, body.error?.code]).toEqual([403, 'blacklisted'])
      expect(body.error?.message).toContain('until 2096-10-02T07:06:40.000Z')
    },
    { PROOF_OF_WORK_BITS: '3' },
  ))
