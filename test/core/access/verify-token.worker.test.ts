// Tests how the Worker verifies tokens and caches the public keys at TOKEN_JWKS_URL. It runs in
// Node, with a fake clock and a fake `fetch`.

import { exportJWK, generateKeyPair, type JWTPayload, SignJWT } from 'jose'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { EXPIRED } from '../../../protocol/core/access/access.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { Denial, verifyToken } from '../../../workers/core/access/authorization.ts'
import { Unavailable } from '../../../workers/core/refusal.ts'
import { settings } from '../../../workers/core/settings.ts'
import { TEST_SECRET } from '../../support/clients/passes.ts'
import { type FrozenClock, freezeClock } from '../../support/time/frozen-clock.ts'

const TOKEN_SECRET = 's'.repeat(32)
const exp = 4e9
const ACCEPTED = { expiresAt: new Date(exp * 1_000) }
const INVALID = expect.stringContaining('it must be a JWT')
const OTHER_AUDIENCE = expect.stringContaining('another audience')

// The log is rate-limited, so a test that may write to it runs a day after the one before.
let days = 0
const nextDayMs = () => 2e12 + days++ * 86_400_000

const verify = async (
  token: Promise<string> | string | undefined,
  raw: object = { TOKEN_SECRET },
) => {
  const result = await verifyToken(await token, settings({ PASS_SECRET: TEST_SECRET, ...raw }))
  return result instanceof Denial ? result.reason : result
}
const signed = (payload: JWTPayload, secret = TOKEN_SECRET, alg = 'HS256') =>
  new SignJWT({ exp, ...payload }).setProtectedHeader({ alg }).sign(utf8(secret))

describe('a token that is signed with TOKEN_SECRET', () => {
  it('grants the access that it describes', async () => {
    const lists = {
      network: 'n',
      rooms: ['r'],
      documents: ['d'],
      readOnly: ['o'],
      moderates: ['m'],
      rights: ['join'],
    }

    const fields = { ...lists, claims: { a: 1 }, mayReplaceIdentity: false }
    const access = await verify(
      signed({ ...fields, sub: 'ada', iat: 1.5, loggedInAt: 1.001, unknown: 1 }),
    )
    expect(access).toEqual({
      ...fields,
      ...ACCEPTED,
      userId: 'ada',
      issuedAt: new Date(1_500),
      loggedInAt: new Date(1_001),
    })
  })

  it('is refused if it is missing, forged, expired or malformed', async () => {
    expect(await verify(undefined)).toContain('needs a token')
    expect(await verify('a.b.c')).toEqual(INVALID)
    expect(await verify(signed({}, 'x'.repeat(32)))).toEqual(INVALID)
    expect(await verify(signed({}, TOKEN_SECRET, 'HS512'))).toEqual(INVALID)
    expect(await verify(signed({ exp: 1 }))).toBe(EXPIRED.token)
    expect(await verify(signed({ exp: undefined as never }))).toBe('the token needs a valid `exp`')
    expect(await verify(signed({ rooms: 'a' }))).toBe(
      'invalid token: rooms must be a list of strings',
    )
    expect(await verify(signed({ loggedInAt: '1' }))).toContain('loggedInAt must be')
  })

  it("needs no audience, but must not have another application's", async () => {
    const raw = { TOKEN_SECRET, TOKEN_AUDIENCE: 'ours' }
    const payloads = [{}, { aud: 'waypost' }, { aud: 'ours' }, { aud: ['theirs', 'ours'] }]
    for (const payload of payloads) {
      expect(await verify(signed(payload), raw)).toEqual(ACCEPTED)
    }

    expect(await verify(signed({ aud: 'theirs' }), raw)).toEqual(OTHER_AUDIENCE)
  })

  it('is refused if it cannot be verified, and only such a failure is logged', async () => {
    const token = await signed({})
    const log = vi.spyOn(console, 'log').mockReturnValue()
    onTestFinished(() => void vi.restoreAllMocks())
    freezeClock(nextDayMs())

    expect(await verify('a.b.c')).toEqual(INVALID)
    vi.spyOn(crypto.subtle, 'importKey').mockRejectedValue(new Error('unsupported key'))
    expect(await verify(token)).toEqual(INVALID)

    expect(log).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('unsupported key'))
  })
})

async function signer(alg: string, kid = alg) {
  const { publicKey, privateKey } = await generateKeyPair(alg)
  const sign = (payload: JWTPayload = { aud: 'waypost' }) =>
    new SignJWT({ exp, ...payload }).setProtectedHeader({ alg, kid }).sign(privateKey)
  return { jwk: { ...(await exportJWK(publicKey)), kid }, sign }
}
const [first, second] = [await signer('ES256', 'first'), await signer('ES256', 'second')]

describe('a token that is signed with a key at TOKEN_JWKS_URL', () => {
  let clock: FrozenClock
  let published: object[] | 'down'
  let raw: { readonly TOKEN_JWKS_URL: string }
  const download = vi.fn<typeof fetch>()

  beforeEach(() => {
    clock = freezeClock(nextDayMs())
    published = [first.jwk]
    raw = { TOKEN_JWKS_URL: `https://login.example/${crypto.randomUUID()}` }
    download.mockReset()
    download.mockImplementation(async () =>
      published === 'down'
        ? new Response('down', { status: 503 })
        : Response.json({ keys: published }),
    )

    vi.spyOn(globalThis, 'fetch').mockImplementation(download)
  })

  afterEach(() => void vi.restoreAllMocks())

  it.each(['ES256', 'EdDSA', 'Ed25519'])(
    'is accepted with %s, if it names this edge as its audience',
    async (alg) => {
      const { jwk, sign } = await signer(alg)
      published = [jwk]
      expect(await verify(sign(), raw)).toEqual(ACCEPTED)
      expect(await verify(sign({}), raw)).toEqual(OTHER_AUDIENCE)
      expect(download.mock.calls).toEqual([
        [raw.TOKEN_JWKS_URL, { redirect: 'manual', signal: expect.anything() }],
      ])
    },
  )

  it('is refused by an edge that has only a secret, and the reverse', async () => {
    expect(await verify(first.sign())).toEqual(INVALID)
    expect(await verify(signed({}), raw)).toEqual(INVALID)
    expect(download).not.toHaveBeenCalled()
  })

  it('stays valid for a minute after its key is removed', async () => {
    await verify(first.sign(), raw)
    published = [second.jwk]
    clock.advance(60_000)
    expect(await verify(first.sign(), raw)).toEqual(ACCEPTED)
    clock.advance(1)
    expect(await verify(first.sign(), raw)).toEqual(INVALID)
  })

  it('causes a download if its key is unknown, but at most one in five seconds', async () => {
    await verify(first.sign(), raw)
    published = [first.jwk, second.jwk]
    clock.advance(4_999)
    await expect(verify(second.sign(), raw)).rejects.toThrow(Unavailable)
    clock.advance(1)
    expect(await verify(second.sign(), raw)).toEqual(ACCEPTED)
    expect(download).toHaveBeenCalledTimes(2)
  })

  it('stays valid for an hour while downloads fail', async () => {
    await verify(first.sign(), raw)
    published = 'down'
    clock.advance(3_600_000)
    await expect(verify(second.sign(), raw)).rejects.toThrow(Unavailable)
    expect(await verify(first.sign(), raw)).toEqual(ACCEPTED)
    clock.advance(1)
    await expect(verify(first.sign(), raw)).rejects.toThrow(Unavailable)
  })

  it.each(['down', null])('logs why a download failed, whose body is %j', async (body) => {
    const log = vi.spyOn(console, 'log').mockImplementation(() => {})
    download.mockResolvedValue(new Response(body, { status: 503 }))

    await expect(verify(first.sign(), raw)).rejects.toThrow(Unavailable)
    expect(JSON.stringify(log.mock.calls)).toMatch(/TOKEN_JWKS_URL.*status 503/)
  })

  it('waits for a download that another request has started', async () => {
    const [started, response] = [Promise.withResolvers<void>(), Promise.withResolvers<Response>()]
    download.mockImplementation(() => {
      started.resolve()
      return response.promise
    })
    const [known, unknown] = [await first.sign(), await second.sign()]
    const results = Promise.all([known, known, unknown].map((token) => verify(token, raw)))
    await Promise.race([started.promise, results])
    setTimeout(() => response.resolve(Response.json({ keys: published })), 5)
    expect(await results).toEqual([ACCEPTED, ACCEPTED, INVALID])
    expect(download).toHaveBeenCalledTimes(1)
  })
})
