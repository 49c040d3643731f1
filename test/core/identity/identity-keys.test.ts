// Tests that a peer id binds its kind and both public keys, and that no signature can be moved to
// an id that shares only one key with the signer's.

import { describe, expect, it } from 'vitest'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { KEY_HEADER_BYTES, toIdPreimage } from '../../../protocol/core/crypto/identity-keys.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { compactVerifier } from '../../../protocol/core/identity/compact-signatures.ts'
import { derivePeerId, identityFromSeed, isKeyOf } from '../../../protocol/core/identity/keys.ts'
import { cheapSuite } from '../../sim/cheap-suite.ts'
import { toySuite } from '../../sim/toy-suite.ts'
import { platformWith, random, suiteOf } from '../crypto/suites.ts'

const CONTEXT = utf8('waypost/1 test')
const MESSAGE = utf8('hello')
const seed = (number: number) => new Uint8Array(SIZES.signatureSeed).fill(number)

const SUITES = {
  native: await suiteOf('native'),
  pure: await suiteOf('pure'),
  toy: toySuite(random),
  cheap: cheapSuite(random),
}

describe.each(Object.entries(SUITES))('in the %s suite', async (_, suite) => {
  const ada = await identityFromSeed(suite, seed(1))
  const mallory = await identityFromSeed(suite, seed(2))

  const header = ({ key }: typeof ada) => key.publicKey.subarray(0, KEY_HEADER_BYTES)
  const mlDsaKey = ({ key }: typeof ada) => key.publicKey.subarray(KEY_HEADER_BYTES)
  const mixedKeys = Object.entries({
    'another kind': concat([Uint8Array.of(0), ada.key.publicKey.subarray(1)]),
    'another Ed25519 key': concat([header(mallory), mlDsaKey(ada)]),
    'another ML-DSA key': concat([header(ada), mlDsaKey(mallory)]),
  })

  it('both kinds of signature are valid for their signer, in their own context', async () => {
    const signature = await ada.key.sign(CONTEXT, MESSAGE)
    expect(await suite.signatures.verify(ada.key.publicKey, CONTEXT, MESSAGE, signature)).toBe(true)

    const verifier = await compactVerifier(suite, ada.id, ada.key.preimage)
    const compact = await ada.key.signCompact(CONTEXT, MESSAGE)
    expect(await verifier?.verify(CONTEXT, MESSAGE, compact)).toBe(true)
    expect(await verifier?.verify(utf8('waypost/1 other'), MESSAGE, compact)).toBe(false)
    expect(await verifier?.verify(CONTEXT, utf8('goodbye'), compact)).toBe(false)
    expect(await verifier?.verify(CONTEXT, MESSAGE, compact.subarray(1))).toBe(false)
  })

  it.each(mixedKeys)('a key with %s does not belong to the id', async (_, publicKey) => {
    const preimage = await toIdPreimage(suite.hash, publicKey)

    expect(await isKeyOf(suite.hash, ada.id, publicKey)).toBe(false)
    expect(await compactVerifier(suite, ada.id, preimage)).toBeUndefined()
  })

  it.each(mixedKeys)('an id with %s cannot reuse signatures', async (_, publicKey) => {
    const signature = await ada.key.sign(CONTEXT, MESSAGE)
    expect(await suite.signatures.verify(publicKey, CONTEXT, MESSAGE, signature)).toBe(false)

    const id = await derivePeerId(suite.hash, publicKey)
    const verifier = await compactVerifier(suite, id, await toIdPreimage(suite.hash, publicKey))
    const compact = await ada.key.signCompact(CONTEXT, MESSAGE)
    expect(await verifier?.verify(CONTEXT, MESSAGE, compact)).toBe(false)
  })
})

describe.each(Object.entries(SUITES))('an ephemeral identity in the %s suite', async (_, suite) => {
  const { id, key } = await identityFromSeed(suite, seed(1), 'ephemeral')
  const signature = await key.sign(CONTEXT, MESSAGE)
  const verify = (publicKey: Uint8Array, candidate: Uint8Array, context = CONTEXT) =>
    suite.signatures.verify(publicKey, context, MESSAGE, candidate)

  it('has a key and signatures of the usual sizes, which are valid in their own context', async () => {
    expect(signature).toHaveLength(SIZES.signature)
    expect(await isKeyOf(suite.hash, id, key.publicKey)).toBe(true)
    expect(await verify(key.publicKey, signature)).toBe(true)
    expect(await verify(key.publicKey, signature, utf8('waypost/1 other'))).toBe(false)
  })

  it('accepts only zeros as padding', async () => {
    const otherPadding = key.publicKey.with(-1, 1)

    expect(await isKeyOf(suite.hash, id, otherPadding)).toBe(false)
    expect(await verify(otherPadding, signature)).toBe(false)
    expect(await verify(key.publicKey.subarray(0, -1), signature)).toBe(false)
    expect(await verify(key.publicKey, signature.with(-1, 1))).toBe(false)
    expect(await verify(key.publicKey, signature.subarray(0, -1))).toBe(false)
  })

  it('cannot use one kind of signature as the other', async () => {
    const padded = new Uint8Array(SIZES.signature)
    padded.set(await key.signCompact(CONTEXT, MESSAGE))
    expect(await verify(key.publicKey, padded)).toBe(false)

    const verifier = await compactVerifier(suite, id, key.preimage)
    const unpadded = signature.subarray(0, SIZES.compactSignature)
    expect(await verifier?.verify(CONTEXT, MESSAGE, unpadded)).toBe(false)
  })

  it('cannot sign for a persistent identity with the same Ed25519 key', async () => {
    expect(await verify(key.publicKey.with(0, 1), signature)).toBe(false)
  })
})

it('a seed gives the same id on a platform without Ed25519', async () => {
  const importKey = (...args: Parameters<typeof crypto.subtle.importKey>) =>
    args[2] === 'Ed25519'
      ? Promise.reject(new Error('not supported'))
      : crypto.subtle.importKey(...args)
  const suite = await chooseSuite({ subtle: platformWith({ importKey }), random })

  const { id, key } = await identityFromSeed(suite, seed(1))
  expect(id).toEqual((await identityFromSeed(SUITES.native, seed(1))).id)

  const verifier = await compactVerifier(SUITES.native, id, key.preimage)
  expect(await verifier?.verify(CONTEXT, MESSAGE, await key.signCompact(CONTEXT, MESSAGE))).toBe(
    true,
  )
})
