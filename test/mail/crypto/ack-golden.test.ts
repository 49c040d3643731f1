// Compares an encrypted acknowledgement with golden bytes. If they change, the protocol has
// changed. The model proofs/mail-delivery.pv is tied to the snapshot in this file.

import { expect, it } from 'vitest'
import { sealAcknowledgement } from '../../../protocol/mail/crypto/ack-envelope.ts'
import { digest, fixedSuite } from '../../core/crypto/golden.ts'

it('matches the golden bytes of an acknowledgement', async () => {
  const suite = fixedSuite('golden acknowledgement')
  const envelope = await sealAcknowledgement(suite, suite.random(32), Uint8Array.of(1, 2, 3))

  expect(digest(envelope)).toMatchInlineSnapshot(
    `"4096 38c9652c92ce2fa7fa556ae0226efbf52ae9792e9e3840aef4129b8b274f42a0 0140bf67d9ea99b10841fcb2dce41376..a68dbe3d24146dda"`,
  )
})
