// Checks the golden bytes of what a member derives from a room's password. Changing them changes
// the protocol, and its model in proofs/.

import { expect, it } from 'vitest'
import { audienceOf, linkProof, passwordProof } from '../../../protocol/core/room/key/crypto/schedule.ts'
import { hex } from '../crypto/golden.ts'
import { party } from './parties.ts'

it('has the golden proofs and audience', async () => {
  const key = new Uint8Array(32).fill(9)
  const [ada, bob] = await Promise.all([party(1), party(2)])

  expect({
    credentials: hex(passwordProof(key, ada)),
    link: hex(linkProof(key, ada, bob)),
    audience: audienceOf(key),
  }).toMatchInlineSnapshot()
})
