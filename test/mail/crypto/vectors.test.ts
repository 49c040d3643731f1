// Checks our cipher suite against the public HPKE-PQ test vectors. They are read from the folder
// that WAYPOST_VECTORS names.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { schedule } from '../../../protocol/core/crypto/hpke.ts'
import { BACKENDS, suiteOf } from '../../core/crypto/suites.ts'
import { needs, VECTORS_FOLDER } from '../../support/requirements.ts'

const hex = (text = '') => Uint8Array.from(Buffer.from(text, 'hex'))

it.each(BACKENDS)(
  'HPKE with our cipher suite matches the test vectors (%s)',
  needs('the public test vectors'),
  async (backend) => {
    const all = JSON.parse(
      readFileSync(join(VECTORS_FOLDER, 'hpke-pq', 'test-vectors.json'), 'utf8'),
    ) as Record<string, unknown>[]
    const ours = all.filter(
      ({ kem_id, kdf_id, aead_id }) => kem_id === 0x647a && kdf_id === 1 && aead_id === 3,
    )
    expect(ours.length).toBeGreaterThan(0)

    for (const vector of ours as Record<string, string>[]) {
      const suite = await suiteOf(backend)
      const pair = await suite.kem.keyPair(hex(vector.skRm))
      expect(pair.publicKey).toEqual(hex(vector.pkRm))
      const secret = (await pair.decapsulate(hex(vector.enc))) as Uint8Array
      expect(secret).toEqual(hex(vector.shared_secret))
      const { key, nonce } = await schedule(suite, secret, { info: hex(vector.info) })
      expect(nonce).toEqual(hex(vector.base_nonce))
      const [first] = vector.encryptions as unknown as Record<string, string>[]
      expect(await key.open(nonce, hex(first?.aad), hex(first?.ct))).toEqual(hex(first?.pt))
    }
  },
)
