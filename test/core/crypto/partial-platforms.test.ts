// Tests the choice of implementations on platforms whose WebCrypto has an algorithm, but refuses
// some of its valid inputs.

import { expect, it } from 'vitest'
import { mixedKem, nativeMlKem } from '../../../protocol/core/crypto/hybrid-kem.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { platformWith, random } from './suites.ts'

const platform = platformWith({})

it('signs in JavaScript if the native ML-DSA takes no context, as in Deno 2.9', async () => {
  const refusal = new DOMException('Non-empty context is not supported', 'NotSupportedError')
  const sign: Subtle['sign'] = (how, ...rest) =>
    (how as { context?: Uint8Array }).context?.length
      ? Promise.reject(refusal)
      : platform.sign(how, ...rest)
  const subtle = platformWith({ sign })
  expect((await chooseSuite({ subtle, random })).status).toMatchObject({
    hash: 'native',
    signature: 'pure',
  })
})

it('never gives the platform an X25519 key that begins with a zero byte, which WebKitGTK refuses', async () => {
  const importKey: Subtle['importKey'] = (format, bytes, algorithm, ...rest) =>
    algorithm === 'MLKEM768-X25519' || (format === 'pkcs8' && (bytes as Uint8Array).at(-32) === 0)
      ? Promise.reject(new DOMException('refused', 'DataError'))
      : platform.importKey(format, bytes, algorithm, ...rest)

  // There, `generateKey` fails whenever it draws such a key.
  const subtle = platformWith({
    importKey,
    generateKey: () => Promise.reject(new Error('refused')),
  })
  const { kem, status } = await chooseSuite({
    subtle,
    random: (length) => random(length).with(0, 0),
  })
  expect(status.kem).toBe('mixed')
  const pair = await kem.keyPair(random(32))
  const sent = await kem.encapsulate(pair.publicKey)
  expect(sent?.sharedSecret).toHaveLength(32)
  expect(await pair.decapsulate(sent?.ciphertext as Uint8Array)).toEqual(sent?.sharedSecret)
})

it("does not blame the peer's key if the platform's X25519 fails", async () => {
  const mlKem = nativeMlKem(platform)
  const { publicKey } = await mixedKem(platform, mlKem, random).keyPair(random(32))

  const failure = new Error('out of order')
  const subtle = platformWith({ exportKey: () => Promise.reject(failure) })
  await expect(mixedKem(subtle, mlKem, random).encapsulate(publicKey)).rejects.toBe(failure)
})

it("names the edge's self-test that has failed, and its cause", async () => {
  const cause = new Error('out of order')
  const subtle = platformWith({ digest: () => Promise.reject(cause) })

  await expect(platformSuite(subtle)).rejects.toMatchObject({
    message: expect.stringContaining('SHA-256'),
    cause,
  })
})
