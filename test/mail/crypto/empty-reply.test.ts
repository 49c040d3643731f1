// Tests when the receiver in a one-way conversation replies just to give the ratchet new secrets.

import { expect, it } from 'vitest'
import { needsEmptyReply } from '../../../protocol/mail/crypto/session-record.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { pairOf } from './correspondents.ts'

it('replies again if the sender has not seen the last reply', async () => {
  const { alice, bob } = await pairOf(await suiteOf('native'))
  const repliedAfter: number[] = []

  for (let count = 1; count <= 100; count++) {
    await bob.reads(await alice.writes(bob, 'news'))

    if (needsEmptyReply(bob.with(alice)!)) {
      await bob.writes(alice, '') // The mailbox refuses or loses this reply.
      repliedAfter.push(count)
    }
  }

  expect(repliedAfter).toEqual([1, 64, 96])
})
