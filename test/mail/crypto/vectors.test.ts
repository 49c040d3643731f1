// Checks our cipher suite against the published HPKE-PQ test vectors.

import { expect, it } from 'vitest'
import { schedule } from '../../../protocol/core/crypto/hpke.ts'
import { BACKENDS, suiteOf } from '../../core/crypto/suites.ts'
import { hex, readHpkeCases } from '../../support/vectors/cases.ts'

it.each(BACKENDS)('HPKE with our cipher suite matches the test vectors (%s)', async (backend) => {
  const vectors = readHpkeCases()
  expect(vectors).not.toEqual([])

  for (const vector of vectors) {
    const suite = await suiteOf(backend)
    const pair = await suite.kem.keyPair(hex(vector.skRm))
    expect(pair.publicKey).toEqual(hex(vector.pkRm))
    const secret = (await pair.decapsulate(hex(vector.enc))) as Uint8Array
    expect(secret).toEqual(hex(vector.shared_secret))
    const { key, nonce } = await schedule(suite, secret, { info: hex(vector.info) })
    expect(nonce).toEqual(hex(vector.base_nonce))
    expect(await key.open(nonce, hex(vector.aad), hex(vector.ct))).toEqual(hex(vector.pt))
  }
})
