// Tests the pass requests that ephemeral identities sign with Ed25519. The attacker has broken
// Ed25519, so it can make any compact signature of its victim, but no ML-DSA signature.

import { expect, it } from 'vitest'
import { PROOF_OF_WORK_BYTES } from '../../../protocol/core/admission/limits.ts'
import { decidePass } from '../../../protocol/core/admission/pass-issuer.ts'
import {
  encodePassRequest,
  hashAudience,
  makeClientChallenge,
} from '../../../protocol/core/admission/pass-request.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { CONTEXTS, ED25519_SEED_LABEL } from '../../../protocol/core/crypto/contexts.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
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
  suite,
} from './edge.ts'

const keys = await keysOf(1)
const issuer = await createIssuer(keys)
const audience = await hashAudience(hash, ORIGIN, NETWORK)
const NO_WORK = new Uint8Array(PROOF_OF_WORK_BYTES)

// These two have the same Ed25519 key.
const ed25519Seed = await hash.expand(counting(32), ED25519_SEED_LABEL, 32)
const persistent = await identityFromSeed(suite, counting(32), 'persistent')
const ephemeral = await identityFromSeed(suite, ed25519Seed, 'ephemeral')

async function compactRequest(
  preimage: Uint8Array,
  signer = ephemeral.key,
  context: Uint8Array = CONTEXTS.pass,
): Promise<Uint8Array> {
  const challenge = makeClientChallenge(NOW_MS, random).bytes
  const signature = await signer.signCompact(context, concat([challenge, audience]))
  return concat([challenge, NO_WORK, preimage, signature])
}

it('an ephemeral identity gets a pass without an ML-DSA signature', async () => {
  const key = { ...ephemeral.key, sign: () => expect.unreachable('ML-DSA is not needed') }

  const request = await requestOf({ keys, key })

  expect(await decide(issuer, request)).toMatchObject({ subject: ephemeral.id })
})

it('a persistent identity gets no pass for a valid compact signature', async () => {
  const request = await compactRequest(persistent.key.preimage, persistent.key)

  expect(await decide(issuer, request)).toBe('malformed')
})

it('an unknown kind does not count as ephemeral', async () => {
  const request = await compactRequest(ephemeral.key.preimage.with(0, 2))

  expect(await decide(issuer, request)).toBe('malformed')
})

it('calling a persistent identity ephemeral yields a pass for another id', async () => {
  const request = await compactRequest(persistent.key.preimage.with(0, 0).fill(0, 33))

  expect(await decide(issuer, request)).toMatchObject({ subject: ephemeral.id })
  expect(ephemeral.id).not.toEqual(persistent.id)
})

it('a compact signature is valid only for its preimage and its context', async () => {
  const { preimage } = ephemeral.key
  const stranger = await identityFromSeed(suite, counting(32, 1), 'ephemeral')
  const otherPadding = preimage.with(-1, 1)

  const requests = [
    await compactRequest(preimage, stranger.key),
    await compactRequest(otherPadding),
    await compactRequest(preimage, ephemeral.key, CONTEXTS.roomFrame),
  ]

  for (const request of requests) {
    expect(await decide(issuer, request)).toBe('wrong-signature')
  }
})

it('a compact request is valid once, and only for its edge and its socket', async () => {
  const socket = random(8)
  const newRequest = () =>
    encodePassRequest(makeClientChallenge(NOW_MS, random), audience, NO_WORK, ephemeral.key, socket)
  const submit = (request: Uint8Array, changes = {}) => {
    const terms = {
      origin: ORIGIN,
      network: NETWORK,
      socket,
      claimFreePass: () => true,
      ...changes,
    }
    return decidePass(issuer, request, terms, NOW_MS)
  }

  const request = await newRequest()
  expect(await submit(request)).toMatchObject({ subject: ephemeral.id })
  expect(await submit(request)).toBe('spent')

  for (const changes of [{ socket: random(8) }, { origin: 'https://other.example' }]) {
    expect(await submit(await newRequest(), changes)).toBe('wrong-signature')
  }
})
