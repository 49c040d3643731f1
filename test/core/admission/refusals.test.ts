// Tests every way in which admission can fail, and the reason reported for each.

import { describe, expect, it } from 'vitest'
import {
  type AdmissionRefusal,
  challengeFromText,
  checkChallenge,
  makeChallenge,
  readChallenge,
} from '../../../protocol/core/admission/challenge.ts'
import { secretBytes } from '../../../protocol/core/admission/keys.ts'
import { SCOPE } from '../../../protocol/core/admission/limits.ts'
import { checkPass, mintPass } from '../../../protocol/core/admission/pass.ts'
import { CHALLENGE_TRIES_MAX } from '../../../protocol/core/admission/pass-issuer.ts'
import { hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { derivePeerId, isKeyOf } from '../../../protocol/core/identity/keys.ts'
import { readPass } from '../../support/clients/passes.ts'
import { random } from '../crypto/suites.ts'
import {
  counting,
  createIssuer,
  decide,
  hash,
  keysOf,
  NETWORK,
  NOW_MS,
  ORIGIN,
  requestOf,
  signatures,
} from './edge.ts'

const keys = await keysOf(1)
const key = await signatures.signingKey(counting(32))
const resource = await hashAudience(hash, ORIGIN, NETWORK)
const terms = { scope: SCOPE.pass, resource }
const challengeAt = (nowMs: number) => makeChallenge(hash, keys, terms, 4, nowMs, random)
const changed = (bytes: Uint8Array, at: number, by = 1) =>
  bytes.map((byte, i) => (i === at ? byte ^ by : byte))

describe('a challenge', () => {
  const check = (bytes: Uint8Array, nowMs = NOW_MS, ring = { current: keys }) =>
    checkChallenge(hash, ring, bytes, terms, nowMs)

  it('is valid from 30 seconds before its timestamp until ten minutes after it', async () => {
    const bytes = await challengeAt(NOW_MS)
    for (const laterMs of [-30_000, 0, 600_000]) {
      expect(await check(bytes, NOW_MS + laterMs)).toMatchObject({ bits: 4, timeMs: NOW_MS })
    }

    for (const laterMs of [-30_001, 600_001, 86_400_000]) {
      expect(await check(bytes, NOW_MS + laterMs)).toBe('expired')
    }
  })

  it('stays valid across midnight, when the daily challenge key changes', async () => {
    const midnight = Date.UTC(2026, 10, 22)
    const bytes = await challengeAt(midnight - 1_000)
    expect(await check(bytes, midnight + 300_000)).toMatchObject({ timeMs: midnight - 1_000 })

    // A challenge that one server issued just after midnight is also valid on a server whose clock
    // has not reached midnight yet.
    expect(await check(await challengeAt(midnight), midnight - 5_000)).toMatchObject({
      timeMs: midnight,
    })
  })

  it('is refused as `foreign` if it is used for another purpose, origin or network', async () => {
    const bytes = await challengeAt(NOW_MS)
    expect(
      await checkChallenge(hash, { current: keys }, bytes, { ...terms, scope: SCOPE.mail }, NOW_MS),
    ).toBe('foreign')

    for (const [origin, network] of [
      ['https://other.example', NETWORK],
      ['http://edge.example', NETWORK],
      [ORIGIN, 'other'],
    ] as const) {
      const elsewhere = await hashAudience(hash, origin, network)
      expect(
        await checkChallenge(
          hash,
          { current: keys },
          bytes,
          { ...terms, resource: elsewhere },
          NOW_MS,
        ),
      ).toBe('foreign')
    }
  })

  it('is refused as `forged` if the secret was replaced, unless the old secret is kept as the previous one', async () => {
    const bytes = await challengeAt(NOW_MS)
    const others = await keysOf(2)
    expect(await check(bytes, NOW_MS, { current: others })).toBe('forged')
    expect(
      await checkChallenge(hash, { current: others, previous: keys }, bytes, terms, NOW_MS),
    ).toMatchObject({ bits: 4 })
  })

  it('is refused if any of its bits is flipped', async () => {
    const bytes = await challengeAt(NOW_MS)
    const refusals = new Set<unknown>()

    for (let bit = 0; bit < 256; bit++) {
      const answer = await check(changed(bytes, bit >> 3, 1 << (bit & 7)))
      expect(answer).toBeTypeOf('string')
      refusals.add(answer)
    }

    expect(refusals).toEqual(new Set(['malformed', 'foreign', 'expired', 'forged']))
  })

  it('is read from base64url, and from no other text', async () => {
    const bytes = await challengeAt(NOW_MS)
    expect(challengeFromText(toBase64url(bytes))).toEqual(readChallenge(bytes))
    expect(challengeFromText('!')).toBeUndefined()
  })

  it('is malformed if it has the wrong length, number of puzzles or difficulty', async () => {
    const bytes = await challengeAt(NOW_MS)
    for (const wrong of [new Uint8Array(), bytes.subarray(1), Uint8Array.of(...bytes, 0)]) {
      expect(await check(wrong)).toBe('malformed')
    }

    expect(await check(changed(bytes, 5, 16 + 4 + 8))).toBe('malformed') // 24 bits
    expect(await check(changed(bytes, 6))).toBe('malformed')
    expect(await check(changed(bytes, 7))).toBe('malformed')
    expect(readChallenge(changed(bytes, 7))).toBeUndefined()
    await expect(makeChallenge(hash, keys, terms, 23, NOW_MS, random)).rejects.toThrow(RangeError)
  })
})

describe('a pass', () => {
  const subject = counting(32)
  const expiresAtMs = NOW_MS + 3_600_000
  const mint = (of = keys) => mintPass(hash, of, NETWORK, { subject, expiresAtMs })
  const check = (
    text: string,
    nowMs = NOW_MS,
    asked: { network: string; subject?: Uint8Array } = { network: NETWORK },
  ) => checkPass(hash, { current: keys }, text, asked, nowMs)

  it('carries its subject and expiry, and is valid until it expires', async () => {
    const said = { subject, expiresAtMs }
    expect(await check(await mint())).toMatchObject(said)
    expect(await check(await mint(), expiresAtMs - 1)).toMatchObject(said)
    expect(await check(await mint(), expiresAtMs)).toBe('expired')
    expect(readPass(await mint())).toEqual(said)
  })

  it('is refused in another network and for another peer', async () => {
    expect(await check(await mint(), NOW_MS, { network: 'other' })).toBe('foreign')
    expect(await check(await mint(), NOW_MS, { network: NETWORK, subject })).toMatchObject({
      subject,
    })
    expect(await check(await mint(), NOW_MS, { network: NETWORK, subject: counting(32, 1) })).toBe(
      'wrong-key',
    )
  })

  it('stays valid after one rotation of the secret, but not after two', async () => {
    const [second, third] = [await keysOf(2), await keysOf(3)]
    const pass = await mint()
    const asked = { network: NETWORK }
    expect(
      await checkPass(hash, { current: second, previous: keys }, pass, asked, NOW_MS),
    ).toMatchObject({
      subject,
    })

    expect(await checkPass(hash, { current: third, previous: second }, pass, asked, NOW_MS)).toBe(
      'forged',
    )
  })

  it('is refused if any character changed, and has only one valid encoding', async () => {
    const pass = await mint()
    const refusals = new Set<unknown>()

    for (let i = 0; i < pass.length; i++) {
      const answer = await check(
        `${pass.slice(0, i)}${pass[i] === 'A' ? 'B' : 'A'}${pass.slice(i + 1)}`,
      )
      expect(answer).toBeTypeOf('string')
      refusals.add(answer)
    }

    expect(
      [...refusals].every((refusal) =>
        ['malformed', 'foreign', 'forged', 'expired'].includes(refusal as string),
      ),
    ).toBe(true)

    for (const wrong of [
      '',
      pass.slice(1),
      `${pass}A`,
      `${pass}=`,
      ` ${pass}`,
      `${pass.slice(0, 83)}+`,
      `${pass.slice(0, 83)}\n`,
    ]) {
      expect(await check(wrong)).toBe('malformed')
    }
  })
})

describe('a pass request', () => {
  const refusal = async (body: Uint8Array, wanted: AdmissionRefusal, nowMs = NOW_MS) =>
    expect(await decide(await createIssuer(keys), body, nowMs)).toBe(wanted)

  it('yields a pass for its key if the proof of work and the signature are valid', async () => {
    const given = await decide(await createIssuer(keys), await requestOf({ keys, key }))
    const subject = await derivePeerId(hash, key.publicKey)
    expect(given).toEqual({ pass: expect.any(String), expiresAtMs: NOW_MS + 3_600_000, subject })
    const pass = typeof given === 'string' ? '' : given.pass
    const asked = { network: NETWORK, subject }
    expect(await checkPass(hash, { current: keys }, pass, asked, NOW_MS)).toMatchObject({ subject })
  })

  it('is malformed if it has the wrong length', async () => {
    const body = await requestOf({ keys, key })
    for (const wrong of [new Uint8Array(), body.subarray(1), Uint8Array.of(...body, 0)]) {
      await refusal(wrong, 'malformed')
    }
  })

  it('is refused by the cheapest check that can detect the modification', async () => {
    // With a random salt, the changed nonce would solve its puzzle too in one of 256 runs.
    const body = await requestOf({ keys, key, bits: 8, makeSalt: counting })
    await refusal(changed(body, 3), 'forged') // the timestamp, off by one second
    await refusal(changed(body, 5), 'forged') // the difficulty
    await refusal(changed(body, 8), 'forged') // salt
    await refusal(changed(body, 12), 'foreign') // resource tag
    await refusal(changed(body, 31), 'forged') // MAC
    await refusal(changed(body, 32 + 1), 'wrong-proof-of-work') // a nonce

    // the public key, so the proof of work now belongs to a different key
    await refusal(changed(body, 32 + 64), 'wrong-proof-of-work')
    await refusal(changed(body, body.length - 1_000), 'wrong-signature')
    await refusal(body, 'expired', NOW_MS + 600_001)
  })

  it('is refused if it was made for another origin or network', async () => {
    await refusal(
      await requestOf({ keys, key, origin: 'https://evil.example' }),
      'wrong-proof-of-work',
    )
    await refusal(await requestOf({ keys, key, network: 'other' }), 'wrong-proof-of-work')

    // At a difficulty of 0 bits every proof of work is valid, so the request fails the signature
    // check instead.
    await refusal(
      await requestOf({ keys, key, bits: 0, origin: 'https://evil.example' }),
      'wrong-signature',
    )
    const body = await requestOf({ keys, key })
    expect(await decide(await createIssuer(keys), body, NOW_MS, 'https://evil.example')).toBe(
      'foreign',
    )
    expect(await decide(await createIssuer(keys), body, NOW_MS, ORIGIN, 'other')).toBe('foreign')
  })

  it('is refused if its public key is swapped for another peer’s, even when no proof of work is required', async () => {
    const other = await signatures.signingKey(counting(32, 50))
    const mine = await requestOf({ keys, key, bits: 0 })
    const stolen = Uint8Array.from(mine)
    stolen.set(other.publicKey, 96)
    await refusal(stolen, 'wrong-signature')
  })

  it('can be repeated for the same peer, up to CHALLENGE_TRIES_MAX times', async () => {
    const issuer = await createIssuer(keys)
    const body = await requestOf({ keys, key })
    const subject = await derivePeerId(hash, key.publicKey)

    for (let i = 0; i < CHALLENGE_TRIES_MAX; i++) {
      const given = await decide(issuer, body, NOW_MS + i * 1_000)
      const pass = typeof given === 'string' ? '' : given.pass
      expect(
        await checkPass(hash, { current: keys }, pass, { network: NETWORK, subject }, NOW_MS),
      ).toBeTypeOf('object')
    }

    expect(await decide(issuer, body)).toBe('spent')

    // The limit also holds for simultaneous requests.
    const again = await requestOf({ keys, key })
    const atOnce = await Promise.all(Array.from({ length: 20 }, () => decide(issuer, again)))
    expect(atOnce.filter((answer) => answer === 'spent')).toHaveLength(20 - CHALLENGE_TRIES_MAX)

    // The limit also holds for requests that reuse one valid proof of work with invalid signatures.
    const wrong = changed(await requestOf({ keys, key }), 4_000)
    const answers: unknown[] = []

    for (let i = 0; i <= CHALLENGE_TRIES_MAX; i++) {
      answers.push(await decide(issuer, wrong))
    }

    expect(answers.filter((answer) => answer === 'wrong-signature')).toHaveLength(
      CHALLENGE_TRIES_MAX,
    )
    expect(answers.at(-1)).toBe('spent')
  })

  it('is accepted if its challenge was issued before the secret was rotated', async () => {
    const rotated = await createIssuer(await keysOf(2), keys)
    expect(await decide(rotated, await requestOf({ keys, key }))).toMatchObject({
      pass: expect.any(String),
    })
  })
})

describe('a public key', () => {
  it('belongs only to the peer id that it hashes to', async () => {
    const id = await derivePeerId(hash, key.publicKey)
    expect(await isKeyOf(hash, id, key.publicKey)).toBe(true)
    expect(await isKeyOf(hash, changed(id, 0), key.publicKey)).toBe(false)
    expect(await isKeyOf(hash, id, changed(key.publicKey, 1_984))).toBe(false)
    expect(await isKeyOf(hash, id, key.publicKey.subarray(1))).toBe(false)
  })
})

describe('a secret', () => {
  it('is any text of at least 32 characters', () => {
    for (const valid of [
      'A'.repeat(32),
      `${'A+/'.repeat(14)}A=`,
      'a long phrase with spaces and an é',
    ]) {
      expect(secretBytes('PASS_SECRET', valid)).toEqual(new TextEncoder().encode(valid))
    }

    expect(() => secretBytes('PASS_SECRET', 'A'.repeat(31))).toThrow(RangeError)
  })
})
