// Checks our cipher suite against the public HPKE-PQ test vectors. The vectors are in a folder next to the project, and the test is skipped
// if that folder is missing.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { schedule } from '../../../protocol/core/crypto/hpke.ts'
import { root } from '../../../scripts/paths.ts'
import { BACKENDS, suiteOf } from '../../core/crypto/suites.ts'

const folder = join(root, '..', 'shared', 'vectors')
const hex = (text = '') => Uint8Array.from(Buffer.from(text, 'hex'))

it.skipIf(!existsSync(folder)).each(BACKENDS)(
  'HPKE with our cipher suite matches the test vectors (%s)',
  async (backend) => {
    const all = JSON.parse(readFileSync(join(folder, 'hpke-pq', 'test-vectors.json'), 'utf8')) as Record<
      string,
      unknown
    >[]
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
