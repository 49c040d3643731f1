// Tests `waypost/server` against an independent JWT library and Node's own HMAC.

import { createHmac } from 'node:crypto'
import { jwtVerify } from 'jose'
import { expect, it } from 'vitest'
import { createIdentitySecret, createToken } from '../../../client/core/login/create-token.ts'
import { TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import { IDENTITY_SECRET_PREFIX } from '../../../protocol/core/identity/secret-format.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const SECRET = 's'.repeat(32)
const verified = async (token: Promise<string>) =>
  jwtVerify(await token, new TextEncoder().encode(SECRET))

it('signs the access as a JWT', async () => {
  const access = {
    userId: 'ada',
    rooms: ['a'],
    issuedAt: new Date(1_500),
    loggedInAt: new Date(1_250),
    expiresAt: new Date(4e12 + 999),
  }

  const { payload, protectedHeader } = await verified(createToken(SECRET, access))
  expect(protectedHeader).toEqual({ alg: 'HS256', typ: 'JWT' })
  expect(payload).toEqual({
    sub: 'ada',
    rooms: ['a'],
    iat: 1.5,
    loggedInAt: 1.25,
    exp: 4e9,
    aud: 'waypost',
    jti: expect.any(String),
  })
})

it('makes a token last an hour by default', async () => {
  freezeClock(4e12)
  expect((await verified(createToken(SECRET, {}))).payload.exp).toBe(4e9 + 3_600)
})

it('refuses a weak secret and an invalid access', async () => {
  for (const secret of [SECRET.slice(1), undefined as never]) {
    await expect(createToken(secret, {})).rejects.toThrow('at least 32 characters')
    await expect(
      createIdentitySecret(secret, { network: 'default', userId: 'ada' }),
    ).rejects.toThrow('at least 32 characters')
  }

  await expect(createToken(SECRET, { room: 'a' } as never)).rejects.toThrow('unknown field')
})

it('creates tokens up to the length that the edge accepts', async () => {
  const withName = (length: number) =>
    createToken(SECRET, { rooms: ['x'.repeat(length)], issuedAt: new Date(0) })
  let length = 2_900
  while ((await withName(length)).length < TOKEN_LENGTH_MAX) {
    length++
  }

  expect(await withName(length)).toHaveLength(TOKEN_LENGTH_MAX)
  await expect(withName(length + 1)).rejects.toThrow('exceeds')
})

it("derives an identity's secret from the network, the user and the version", async () => {
  for (const version of [undefined, 1, 2, 3, 4, 5, 6]) {
    const mac = createHmac('sha256', SECRET).update(
      `waypost/1 identity secret ${version ?? 1} default ada`,
    )
    const secret = await createIdentitySecret(SECRET, {
      network: 'default',
      userId: 'ada',
      version,
    })
    expect(secret).toBe(IDENTITY_SECRET_PREFIX + mac.digest('base64url'))
  }

  for (const network of ['', 'acme ada', undefined as never]) {
    await expect(createIdentitySecret(SECRET, { network, userId: 'ada' })).rejects.toThrow(
      'network must be',
    )
  }

  for (const userId of ['', undefined as never]) {
    await expect(createIdentitySecret(SECRET, { network: 'default', userId })).rejects.toThrow(
      'userId must be',
    )
  }

  await expect(
    createIdentitySecret(SECRET, { network: 'default', userId: 'ada\ud800' }),
  ).rejects.toThrow('lone surrogate')

  for (const version of [0, 1.5]) {
    await expect(
      createIdentitySecret(SECRET, { network: 'default', userId: 'ada', version }),
    ).rejects.toThrow('version must be')
  }
})
