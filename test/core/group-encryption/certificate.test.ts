// Tests the certificate with which an identity vouches for the key that signs its presence.

import { expect, it } from 'vitest'
import { concat } from '../../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { certifiedKey, createSigner } from '../../../protocol/core/group-encryption/certificate.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { suiteOf } from '../crypto/suites.ts'
import { ed25519 } from './members.ts'

const suite = await suiteOf('native')
const context = { suite, ed25519, tag: NO_BYTES }

async function author() {
  const { id, key } = await identityFromSeed(suite, suite.random(32))
  return { id: peerIdText(id), connectionId: 'one', key }
}

it('a certificate is valid only for its own key, identity and connection', async () => {
  const [ada, eve] = [await author(), await author()]
  const { key, certificate } = await createSigner(context, ada)
  expect(await certifiedKey(context, ada, certificate)).toEqual(key.publicKey)
  expect(await certifiedKey(context, { ...ada, connectionId: 'two' }, certificate)).toBeUndefined()
  const evesOwn = await createSigner(context, { ...ada, key: eve.key })
  const exchanged = concat([evesOwn.certificate.subarray(0, 33), certificate.subarray(33)])
  for (const forged of [evesOwn.certificate, exchanged, certificate.subarray(0, -1), NO_BYTES])
    expect(await certifiedKey(context, ada, forged)).toBeUndefined()
})
