// Tests the terms on which the edge issues a pass: free passes, a raised difficulty, sockets and
// vouchers. It also tests its secrets.

import { describe, expect, it, vi } from 'vitest'
import {
  checkChallenge,
  makeChallenge,
  readChallenge,
} from '../../../protocol/core/admission/challenge.ts'
import {
  PROOF_OF_WORK_BITS_MAX,
  PROOF_OF_WORK_BYTES,
  SCOPE,
} from '../../../protocol/core/admission/limits.ts'
import { mintPass } from '../../../protocol/core/admission/pass.ts'
import {
  CHALLENGE_TRIES_MAX,
  decidePass,
  PASS_REQUEST_BYTES,
  type PassTerms,
} from '../../../protocol/core/admission/pass-issuer.ts'
import {
  encodePassRequest,
  makeClientChallenge,
} from '../../../protocol/core/admission/pass-request.ts'
import { keyRing } from '../../../protocol/core/admission/pass-secret.ts'
import { bidForPass } from '../../support/clients/passes.ts'
import { random } from '../crypto/suites.ts'
import {
  counting,
  createIssuer,
  hash,
  keysOf,
  NETWORK,
  NOW_MS,
  ORIGIN,
  requestOf,
  signatures,
  solveProofOfWork,
} from './edge.ts'

const keys = await keysOf(1)
const [key, otherKey] = [
  await signatures.signingKey(counting(32)),
  await signatures.signingKey(counting(32, 1)),
]
const { audience, binding } = await bidForPass(hash, ORIGIN, NETWORK, key.publicKey)
const NO_WORK = new Uint8Array(PROOF_OF_WORK_BYTES)

/**
 * Returns a function that submits requests to one new edge, and resolves to `issued` or to the
 * refusal.
 */
async function edge() {
  const issuer = await createIssuer(keys)
  return async (body: Uint8Array, terms: Partial<PassTerms> = {}) => {
    const all = { origin: ORIGIN, network: NETWORK, claimFreePass: () => true, ...terms }
    const result = await decidePass(issuer, body, all, NOW_MS)
    return typeof result === 'string' ? result : 'issued'
  }
}

describe("a client's own challenge", () => {
  const challenge = makeClientChallenge(NOW_MS, random)
  const check = (laterMs: number, scope: (typeof SCOPE)[keyof typeof SCOPE] = SCOPE.pass) =>
    checkChallenge(
      hash,
      { current: keys },
      challenge.bytes,
      { scope, resource: audience },
      NOW_MS + laterMs,
    )

  it('is valid for a minute either way, and only for a pass', async () => {
    for (const laterMs of [-60_000, 60_000]) {
      expect(await check(laterMs)).toEqual(challenge)
    }

    for (const laterMs of [-60_001, 60_001]) {
      expect(await check(laterMs)).toBe('expired')
    }

    expect(await check(0, SCOPE.voucher)).toBe('foreign')
  })

  it("needs one of the address's free passes, which a spent request does not use up", async () => {
    const [submit, socket] = [await edge(), random(8)]
    const request = await encodePassRequest(challenge, audience, NO_WORK, key, socket)
    const claimFreePass = vi.fn(() => true)
    expect(await submit(request, { socket, claimFreePass: () => false })).toBe('expired')
    expect(await submit(request, { socket, claimFreePass })).toBe('issued')
    expect(await submit(request, { socket, claimFreePass })).toBe('spent')
    expect(claimFreePass).toHaveBeenCalledTimes(1)
  })
})

it('a challenge expires when the edge raises the difficulty, and a request needs a challenge', async () => {
  const [submit, request] = [await edge(), await requestOf({ keys, key, bits: 2 })]
  expect([await submit(request, { bitsMin: 3 }), await submit(request, { bitsMin: 2 })]).toEqual([
    'expired',
    'issued',
  ])
  expect(await submit(new Uint8Array(PASS_REQUEST_BYTES))).toBe('malformed')
})

it('a challenge can have any whole number of bits up to the maximum', async () => {
  const make = (bits: number) =>
    makeChallenge(hash, keys, { scope: SCOPE.pass, resource: audience }, bits, NOW_MS, random)
  expect(readChallenge(await make(PROOF_OF_WORK_BITS_MAX))?.bits).toBe(PROOF_OF_WORK_BITS_MAX)

  for (const bits of [-1, 0.5]) {
    await expect(make(bits)).rejects.toThrow('a challenge can require')
  }
})

describe('a voucher', () => {
  const voucherRequest = async (signer = key) => {
    const bytes = await makeChallenge(
      hash,
      keys,
      { scope: SCOPE.voucher, resource: binding },
      0,
      NOW_MS,
      random,
    )

    return encodePassRequest(readChallenge(bytes)!, audience, NO_WORK, signer)
  }

  it('needs neither work nor a free pass, but is valid only for its peer', async () => {
    const submit = await edge()
    expect(await submit(await voucherRequest(), { bitsMin: 8, claimFreePass: () => false })).toBe(
      'issued',
    )
    expect(await submit(await voucherRequest(otherKey))).toBe('foreign')
  })

  it('is used up by its owner, but not by somebody who has only seen it', async () => {
    const [submit, request] = [await edge(), await voucherRequest()]
    const forged = request.with(-100, ~request.at(-100)!)

    for (let i = 0; i < CHALLENGE_TRIES_MAX; i++) {
      expect(await submit(forged, { address: 'eve' })).toBe('wrong-signature')
    }

    expect(await submit(forged, { address: 'eve' })).toBe('spent')
    const addresses = Array.from({ length: CHALLENGE_TRIES_MAX + 1 }, (_, i) => `address ${i}`)
    const results = await Promise.all(addresses.map((address) => submit(request, { address })))
    expect(results.filter((result) => result !== 'issued')).toEqual(['spent'])

    // From now on, it does not even buy a signature check.
    expect(await submit(forged, { address: 'mallory' })).toBe('spent')
  })

  it('needs the work that it states', async () => {
    const purpose = { scope: SCOPE.voucher, resource: binding }
    const voucher = readChallenge(await makeChallenge(hash, keys, purpose, 4, NOW_MS, random))!
    const submit = await edge()
    const submitWith = async (work: Uint8Array) =>
      submit(await encodePassRequest(voucher, audience, work, key))

    expect(await submitWith(NO_WORK)).toBe('wrong-proof-of-work')
    expect(await submitWith(solveProofOfWork(voucher, binding))).toBe('issued')
  })
})

it('a pass needs a whole peer id as its subject', async () => {
  await expect(
    mintPass(hash, keys, NETWORK, { subject: random(31), expiresAtMs: NOW_MS }),
  ).rejects.toThrow('32 bytes')
})

it('the key ring needs a valid secret, and may have a previous one', async () => {
  const SERVICE_OBJECTS = {
    getByName: () => expect.unreachable('a configured secret needs no service'),
  }
  const ringWith = (secrets: object) =>
    keyRing(hash, { SERVICE_OBJECTS, PASS_SECRET: '\x01'.repeat(32), ...secrets })

  const ring = await ringWith({ PASS_SECRET_PREVIOUS: '\x02'.repeat(32) })
  expect([ring.current.pass, ring.previous?.pass]).toEqual([keys.pass, (await keysOf(2)).pass])

  for (const none of [{}, { PASS_SECRET_PREVIOUS: '' }]) {
    expect((await ringWith(none)).previous).toBeUndefined()
  }

  for (const name of ['PASS_SECRET', 'PASS_SECRET_PREVIOUS']) {
    await expect(ringWith({ [name]: 'short' })).rejects.toThrow(
      `${name} must have at least 32 characters`,
    )
  }
})

it('fetches a generated secret again after a failure, but not after a success', async () => {
  let calls = 0
  const run = async () => {
    if (++calls === 1) {
      throw new Error('the object was reset')
    }

    return '\x01'.repeat(32)
  }

  const env = { SERVICE_OBJECTS: { getByName: () => ({ run }) } }

  await expect(keyRing(hash, env)).rejects.toThrow('the object was reset')
  expect((await keyRing(hash, env)).current.pass).toEqual(keys.pass)
  await keyRing(hash, env)
  expect(calls).toBe(2)
})
