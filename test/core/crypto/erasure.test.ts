// Tests that the primitives overwrite their intermediate secrets. Otherwise, erasing a key would
// leave behind the values that it came from.

import { expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { open, seal } from '../../../protocol/core/crypto/hpke.ts'
import { combineKem } from '../../../protocol/core/crypto/hybrid-kem.ts'
import { pureHash } from '../../../protocol/core/crypto/noble-classical.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { isErased, watchSecrets } from './erasure.ts'
import { BACKENDS, platformWith, random, suiteOf } from './suites.ts'

it.each(BACKENDS)(
  'HPKE erases its secrets, whether or not decryption succeeds (%s)',
  async (backend) => {
    const { suite, remaining } = watchSecrets(await suiteOf(backend))
    const pair = await suite.kem.keyPair(random(32))
    const how = { info: utf8('info') }
    const sealed = (await seal(suite, pair.publicKey, utf8('hello'), how)) as Uint8Array
    expect(await open(suite, pair, sealed, how)).toEqual(utf8('hello'))
    expect(await open(suite, pair, sealed, { info: utf8('other') })).toBeUndefined()
    expect(remaining('shared', 'extracted', 'cipherKey')).toEqual([])
  },
)

it('HPKE erases its copy of a pre-shared key, and leaves the original alone', async () => {
  const base = await suiteOf('native')
  const inputs: Uint8Array[] = []
  const extract: Suite['hash']['extract'] = (salt, secret) => {
    inputs.push(secret)
    return base.hash.extract(salt, secret)
  }
  const { publicKey } = await base.kem.keyPair(random(32))
  const psk = { id: utf8('id'), key: random(32) }
  await seal({ ...base, hash: { ...base.hash, extract } }, publicKey, utf8('hello'), {
    info: utf8(''),
    psk,
  })
  expect(inputs.map(isErased)).toEqual([true, true, true])
  expect(isErased(psk.key)).toBe(false)
})

it.each([12, 32, 44, 65])(
  'HKDF-Expand leaves no other copy of its %i bytes of output',
  async (length) => {
    const copies: Uint8Array[] = []
    const sign = async (name: string, key: CryptoKey, input: Uint8Array<ArrayBuffer>) => {
      const block = await crypto.subtle.sign(name, key, input)
      copies.push(input, new Uint8Array(block))
      return block
    }

    const [key, info] = [random(32), utf8('info')]
    const output = await nativeHash(platformWith({ sign })).expand(key, info, length)
    expect(output).toEqual(await pureHash.expand(key, info, length))
    expect(copies.map(isErased)).toEqual(new Array(2 * Math.ceil(length / 32)).fill(true))
  },
)

it("X-Wing's combiner erases the two secrets that it combines", () => {
  const [lattice, curve] = [random(32), random(32)]
  expect(isErased(combineKem(lattice, curve, random(32), random(32)))).toBe(false)
  expect([lattice, curve].map(isErased)).toEqual([true, true])
})
