// Tests POST /v1/passes in workerd: which requests get a pass, which are refused, and how much CPU
// time the check takes.

import { env } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { makeChallenge, readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { edgeKeys, secretBytes } from '../../../protocol/core/admission/keys.ts'
import { PROOF_OF_WORK_PUZZLES, SCOPE } from '../../../protocol/core/admission/limits.ts'
import { checkPass } from '../../../protocol/core/admission/pass.ts'
import {
  CHALLENGE_TRIES_MAX,
  PASS_REQUEST_BYTES,
} from '../../../protocol/core/admission/pass-issuer.ts'
import {
  encodePassRequest,
  hashAudience,
  makeClientChallenge,
} from '../../../protocol/core/admission/pass-request.ts'
import { isValidProofOfWork } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { derivePeerId } from '../../../protocol/core/identity/keys.ts'
import { askWith, deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { bidForPass, readPass } from '../../support/clients/passes.ts'
import { fetchDescribed } from '../../support/edge/openapi-response.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const ORIGIN = 'https://edge.example'
const SECRETS = ['A', 'B', 'C'].map((letter) => letter.repeat(44)) as [string, string, string]
const { hash, signatures } = await platformSuite(crypto.subtle as unknown as Subtle)
const key = await signatures.signingKey(new Uint8Array(32).fill(7))
const id = await derivePeerId(hash, key.publicKey)

const fetchEdge = async (path: string, init?: RequestInit, origin = ORIGIN) => {
  const response = await fetchDescribed(`${origin}${path}`, init)
  return {
    status: response.status,
    headers: response.headers,
    body: JSON.parse(await response.text()),
  }
}
const post = (
  body: BodyInit | null,
  network = 'demo',
  origin = ORIGIN,
  type = 'application/octet-stream',
) =>
  fetchEdge(
    `/v1/passes?network=${network}`,
    { method: 'POST', body, headers: { 'Content-Type': type } },
    origin,
  )

async function challengeOf(network = 'demo', origin = ORIGIN): Promise<Uint8Array> {
  const { body } = await fetchEdge(`/v1/bootstrap?network=${network}`, undefined, origin)
  return fromBase64url(body.challenge) as Uint8Array
}

async function requestOn(bytes: Uint8Array, network = 'demo', origin = ORIGIN) {
  const challenge = readChallenge(bytes)
  if (challenge === undefined) {
    throw new Error('no challenge')
  }

  const bid = await bidForPass(hash, origin, network, key.publicKey)
  const searcher = nonceSearcher(
    sha256Block(),
    bytes,
    bid.binding,
    challenge.bits,
    PROOF_OF_WORK_PUZZLES,
  )

  while (!searcher.step(10_000)) {}
  return encodePassRequest(challenge, bid.audience, searcher.proofOfWork(), key)
}

const expectRefusal = async (answer: ReturnType<typeof post>, status: number, code: string) => {
  const { status: got, body } = await answer
  expect([got, body.error.code]).toEqual([status, code])
  expect(body.error.message).toMatch(/\w+ \w+/)
}

/** Runs `run` with a low proof-of-work difficulty, because these tests check only the responses. */
const easily = <T>(run: () => Promise<T>, settings = {}) =>
  deployedWith({ FREE_PASSES_PER_HOUR: '0', PROOF_OF_WORK_BITS: '3', ...settings }, run)

describe('POST /v1/passes', () => {
  it('needs no proof of work while the IP address has free passes left', async () => {
    const challenge = await challengeOf()
    expect(readChallenge(challenge)?.bits).toBe(0)
    expect((await post(await requestOn(challenge))).status).toBe(200)
    const own = makeClientChallenge(Date.now(), (length) =>
      crypto.getRandomValues(new Uint8Array(length)),
    )
    expect((await post(await requestOn(own.bytes))).status).toBe(200)
    await easily(async () => {
      await expectRefusal(post(await requestOn(challenge)), 410, 'expired')
      await expectRefusal(post(await requestOn(own.bytes)), 410, 'expired')
    })
  })

  it('issues a pass in return for a proof of work of the default difficulty', () =>
    deployedWith({ FREE_PASSES_PER_HOUR: '0' }, async () => {
      const began = Date.now()
      const { status, headers, body } = await post(await requestOn(await challengeOf()))
      expect([status, body]).toEqual([
        200,
        { pass: expect.any(String), expiresAt: expect.any(Number) },
      ])
      expect(headers.get('Cache-Control')).toBe('no-store')
      const pass = readPass(body.pass)
      expect(pass).toEqual({ subject: id, expiresAtMs: body.expiresAt })
      expect(body.expiresAt - began).toBeGreaterThan(3_598_000)
      expect(body.expiresAt - Date.now()).toBeLessThanOrEqual(3_600_000)
    }))

  it('accepts the same request only a limited number of times', () =>
    easily(async () => {
      const body = await requestOn(await challengeOf())
      for (let i = 0; i < CHALLENGE_TRIES_MAX; i++) {
        const { status, body: given } = await post(body)
        expect([status, readPass(given.pass)?.subject]).toEqual([200, id])
      }

      await expectRefusal(post(body), 409, 'spent')
    }))

  it('refuses a challenge that was issued for another network or origin', () =>
    easily(async () => {
      const body = await requestOn(await challengeOf())
      await expectRefusal(post(body, 'other'), 403, 'foreign')
      await expectRefusal(post(body, 'demo', 'https://other.example'), 403, 'foreign')
      await expectRefusal(post(await requestOn(await challengeOf('other'))), 403, 'foreign')
      await expectRefusal(
        post(await requestOn(await challengeOf('demo', 'https://other.example'))),
        403,
        'foreign',
      )
    }))

  it('refuses an expired, forged or modified request', () =>
    easily(async () => {
      freezeClock()
      const keys = await edgeKeys(
        hash,
        secretBytes('PASS_SECRET', (env as { PASS_SECRET?: string }).PASS_SECRET ?? ''),
      )
      const terms = { scope: SCOPE.pass, resource: await hashAudience(hash, ORIGIN, 'demo') }
      const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
      const at = (ageMs: number, by = keys) =>
        makeChallenge(hash, by, terms, 3, Date.now() - ageMs, random)
      expect((await post(await requestOn(await at(590_000)))).status).toBe(200)
      await expectRefusal(post(await requestOn(await at(602_000))), 410, 'expired')
      await expectRefusal(post(await requestOn(await at(-40_000))), 410, 'expired')
      const strangers = await edgeKeys(hash, random(32))
      await expectRefusal(post(await requestOn(await at(0, strangers))), 403, 'forged')
      const body = await requestOn(await challengeOf())
      const change = (index: number) => post(body.map((byte, i) => (i === index ? byte ^ 1 : byte)))
      await expectRefusal(change(7), 400, 'malformed')
      await expectRefusal(change(20), 403, 'forged')
      await expectRefusal(change(5_000), 403, 'wrong-signature')
      body.set(new Uint8Array(64).fill(255), 32)
      await expectRefusal(post(body), 403, 'wrong-proof-of-work')
    }))

  it('refuses a body with the wrong length or content type', async () => {
    const body = new Uint8Array(PASS_REQUEST_BYTES)
    await expectRefusal(post(null), 400, 'malformed')
    await expectRefusal(post(body.subarray(1)), 400, 'malformed')
    await expectRefusal(post(new Uint8Array(PASS_REQUEST_BYTES + 1)), 413, 'too-large')
    await expectRefusal(post(new Uint8Array(1_000_000)), 413, 'too-large')
    const endless = new ReadableStream<Uint8Array>({
      pull: (to) => to.enqueue(new Uint8Array(1_024)),
    })
    await expectRefusal(post(endless), 413, 'too-large')
    await expectRefusal(
      post(body, 'demo', ORIGIN, 'application/json'),
      415,
      'unsupported-media-type',
    )

    await expectRefusal(post(body, '%20'), 400, 'bad-name')
    const { status, headers } = await fetchEdge('/v1/passes')
    expect([status, headers.get('Allow')]).toEqual([405, 'POST, OPTIONS'])
  })

  it('accepts a body without a content type, which browsers send without a preflight', () =>
    easily(async () => {
      const body = await requestOn(await challengeOf())
      expect((await fetchEdge('/v1/passes?network=demo', { method: 'POST', body })).status).toBe(
        200,
      )
    }))

  it('accepts a body that arrives in several chunks', () =>
    easily(async () => {
      const body = await requestOn(await challengeOf())
      const pieces = new ReadableStream<Uint8Array>({
        start(to) {
          for (let at = 0; at < body.length; at += 500) {
            to.enqueue(body.subarray(at, at + 500))
          }

          to.close()
        },
      })

      expect((await post(pieces)).status).toBe(200)
    }))
})

describe('PASS_SECRET', () => {
  const [first, second, third] = SECRETS

  it('can be rotated while clients stay connected and requests are in progress', async () => {
    const ringOf = async (current: string, previous: string) => ({
      current: await edgeKeys(hash, secretBytes('PASS_SECRET', current)),
      previous: await edgeKeys(hash, secretBytes('PASS_SECRET', previous)),
    })
    const before = { PASS_SECRET: first }
    const after = { PASS_SECRET: second, PASS_SECRET_PREVIOUS: first }
    const [old, underWay] = await easily(async () => {
      const { body } = await post(await requestOn(await challengeOf()))
      return [body.pass as string, await requestOn(await challengeOf())]
    }, before)
    const renewed = await easily(async () => (await post(underWay)).body.pass as string, after)
    const check = async (pass: string, current: string, previous: string) =>
      checkPass(
        hash,
        await ringOf(current, previous),
        pass,
        { network: 'demo', subject: id },
        Date.now(),
      )

    for (const pass of [old, renewed]) {
      expect(await check(pass, second, first)).toMatchObject({ subject: id })
    }

    // After a second rotation the new pass is still valid, but the secret that signed the old pass
    // has been removed.
    expect(await check(renewed, third, second)).toMatchObject({ subject: id })
    expect(await check(old, third, second)).toBe('forged')
    await easily(() => expectRefusal(post(underWay), 403, 'forged'), {
      PASS_SECRET: third,
      PASS_SECRET_PREVIOUS: second,
    })
  })

  it.each([
    ['PASS_SECRET', 'short'],
    ['PASS_SECRET_PREVIOUS', 'short'],
    ['PROOF_OF_WORK_BITS', '23'],
    ['PROOF_OF_WORK_BITS', 'hard'],
  ])(
    'with %s set to "%s", the edge reports a configuration error that names the setting',
    async (name, value) => {
      await deployedWith({ [name]: value }, async () => {
        for (const answer of [
          fetchEdge('/v1/bootstrap'),
          post(new Uint8Array(PASS_REQUEST_BYTES)),
        ]) {
          const { status, body } = await answer
          expect([status, body.error.code]).toEqual([500, 'misconfigured'])
          expect(body.error.message).toContain(name)

          if (name !== 'PROOF_OF_WORK_BITS') {
            expect(body.error.message).not.toContain(value)
          }
        }
      })
    },
  )
})

describe('the cost of issuing a pass', () => {
  it('is less than 10 ms of CPU time for verifying the proof of work and the signature', async () => {
    const challenge = readChallenge(await challengeOf())
    if (challenge === undefined) {
      throw new Error('no challenge')
    }

    const { binding, audience } = await bidForPass(hash, ORIGIN, 'demo', key.publicKey)
    const searcher = nonceSearcher(
      sha256Block(),
      challenge.bytes,
      binding,
      challenge.bits,
      PROOF_OF_WORK_PUZZLES,
    )

    while (!searcher.step(10_000)) {}
    const proofOfWork = searcher.proofOfWork()
    const signature = await key.sign(audience, binding)

    const durationsMs: number[] = []

    // In production, a Worker's clock advances only during I/O. In tests it runs normally, so we
    // can measure CPU time.
    for (let i = 0; i < 20; i++) {
      const began = performance.now()
      expect(await isValidProofOfWork(hash, challenge, binding, proofOfWork)).toBe(true)
      expect(await signatures.verify(key.publicKey, audience, binding, signature)).toBe(true)
      durationsMs.push(performance.now() - began)
    }

    // The free plan allows 10 ms of CPU time per request. On two busy cores we measured 0.3 ms for
    // the proof of work and 0.15 ms for the signature. Other processes can only add time, so the
    // fastest round is closest to the CPU time.
    expect(Math.min(...durationsMs)).toBeLessThan(10)
  })
})

describe('origin checks', () => {
  it('a proxy on another origin cannot get a pass by forwarding the request of a visitor', () =>
    deployedWith({ PROOF_OF_WORK_BITS: 0 }, async () => {
      const [proxy, own] = ['http://proxy.example.com', 'http://localhost:8787']
      const signed = await deployedWith({ EDGE_ORIGINS: proxy }, async () =>
        requestOn(await challengeOf('demo', proxy), 'demo', proxy),
      )
      await expectRefusal(post(signed, 'demo', proxy), 403, 'host-denied')
      await expectRefusal(post(signed, 'demo', own), 403, 'foreign')
      const honest = await requestOn(await challengeOf('demo', own), 'demo', own)
      expect((await post(honest, 'demo', own)).status).toBe(200)
    }))

  const CLOUDFLARE = { colo: 'AMS' }
  const LISTED = 'https://edge.example.com'
  it.each([
    ['http://[::1]:8787', '', {}, 200],
    ['http://192.168.1.7:5173', '', {}, 200],
    ['http://198.51.100.10:8787', '', {}, 200],
    ['http://laptop.local:5173', '', {}, 200],
    ['https://app.example.com', '', CLOUDFLARE, 200],
    ['http://app.example.com', '', CLOUDFLARE, 403],
    ['https://app.example.com', '', {}, 403],
    ['http://10.0.0.1.example.com', '', {}, 403],
    ['http://localhost.example.com', '', {}, 403],
    ['http://172.32.0.1', '', {}, 403],
    ['http://[2001:db8::1]', '', {}, 403],
    [LISTED, LISTED, {}, 200],
    ['http://localhost:8787', LISTED, {}, 200],
    ['http://192.168.1.7:5173', LISTED, {}, 403],
    ['https://app.example.com', LISTED, CLOUDFLARE, 403],
  ])(
    'a request to %s with EDGE_ORIGINS "%s" and platform data %j gets status %i',
    async (origin, EDGE_ORIGINS, cf, status) => {
      expect((await askWith({ EDGE_ORIGINS }, `${origin}/v1/bootstrap`, { cf })).status).toBe(
        status,
      )
    },
  )
})
