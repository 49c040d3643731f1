// Runs published Wycheproof test vectors for each primitive. suite.test.ts compares the
// implementations with each other.

import { ml_dsa65 } from '@noble/post-quantum/ml-dsa.js'
import { beforeAll, describe, expect, it } from 'vitest'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { pureMlKem } from '../../../protocol/core/crypto/hybrid-kem.ts'
import { pureMlDsa } from '../../../protocol/core/crypto/noble.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Backend, Suite } from '../../../protocol/core/crypto/suite.ts'
import { nativeMlDsa } from '../../../protocol/core/crypto/webcrypto.ts'
import { hex, readWycheproofCases } from '../../support/vectors/cases.ts'
import { BACKENDS, random, suiteOf } from './suites.ts'

describe('public test vectors', () => {
  const suites = {} as Record<Backend, Suite>
  beforeAll(async () => {
    for (const backend of BACKENDS) {
      suites[backend] = await suiteOf(backend)
    }
  })

  it.each([
    ['native', nativeMlDsa(crypto.subtle as unknown as Subtle)],
    ['pure', pureMlDsa(random)],
  ])('ML-DSA-65 (%s) verifies the signatures of the test vectors', async (_, mlDsa) => {
    for (const test of readWycheproofCases('mldsa_65_verify')) {
      const { verify } = mlDsa
      const good = await verify(hex(test.publicKey), hex(test.ctx), hex(test.msg), hex(test.sig))
      expect({ id: test.tcId, good }).toEqual({ id: test.tcId, good: test.result === 'valid' })
    }
  })

  it('ML-DSA-65 signs deterministically from a seed', () => {
    const cases = readWycheproofCases('mldsa_65_sign_seed').filter(
      ({ result, msg }) => result === 'valid' && msg !== undefined,
    )
    expect(cases).not.toEqual([])

    for (const test of cases) {
      const seed = hex(test.privateSeed)
      const signature = ml_dsa65.sign(hex(test.msg), ml_dsa65.keygen(seed).secretKey, {
        context: hex(test.ctx),
        extraEntropy: test.rnd === undefined ? false : hex(test.rnd),
      })
      expect({ id: test.tcId, same: Buffer.compare(signature, hex(test.sig)) }).toEqual({
        id: test.tcId,
        same: 0,
      })
    }
  })

  it('ML-KEM-768 generates keys and decapsulates', async () => {
    const { keyPair } = pureMlKem(() => new Uint8Array())
    for (const test of readWycheproofCases('mlkem_768_keygen_seed')) {
      expect((await keyPair(hex(test.seed))).publicKey).toEqual(hex(test.ek))
    }

    for (const test of readWycheproofCases('mlkem_768')) {
      const decapsulated = keyPair(hex(test.seed)).then((pair) => pair.decapsulate(hex(test.c)))
      if (test.result === 'valid') {
        expect(await decapsulated).toEqual(hex(test.K))
      } else {
        await expect(decapsulated).rejects.toThrow()
      }
    }
  })

  it('ML-KEM-768 encapsulates, and refuses invalid keys', async () => {
    for (const test of readWycheproofCases('mlkem_768_encaps')) {
      const encapsulated = pureMlKem(() => hex(test.m)).encapsulate(hex(test.ek))
      if (test.result === 'valid') {
        expect(await encapsulated).toEqual({ ciphertext: hex(test.c), secret: hex(test.K) })
      } else {
        await expect(encapsulated).rejects.toThrow()
      }
    }
  })

  it.each(BACKENDS)(
    'ChaCha20-Poly1305 (%s) encrypts and decrypts the test vectors',
    async (backend) => {
      for (const test of readWycheproofCases('chacha20_poly1305')) {
        if (hex(test.iv).length !== 12) {
          continue
        }

        const key = await suites[backend].aead.key(hex(test.key))
        const sealed = concat([hex(test.ct), hex(test.tag)])
        const opened = await key.open(hex(test.iv), hex(test.aad), sealed)
        expect({ id: test.tcId, opened }).toEqual({
          id: test.tcId,
          opened: test.result === 'valid' ? hex(test.msg) : undefined,
        })

        if (test.result === 'valid') {
          expect(await key.seal(hex(test.iv), hex(test.aad), hex(test.msg))).toEqual(sealed)
        }
      }
    },
  )

  it.each(BACKENDS)('HKDF-SHA-256 (%s) derives the keys of the test vectors', async (backend) => {
    const { hash } = suites[backend]
    for (const test of readWycheproofCases('hkdf_sha256')) {
      if (test.result !== 'valid') {
        continue
      }

      const key = await hash.extract(hex(test.salt), hex(test.ikm))
      expect(await hash.expand(key, hex(test.info), Number(test.size))).toEqual(hex(test.okm))
    }
  })
})
