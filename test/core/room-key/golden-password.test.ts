// Checks the golden bytes of what a member derives from a room's password. Changing them changes
// the protocol, and its model in proofs/.

import { expect, it } from 'vitest'
import {
  linkProof,
  passwordProof,
  roomPasswordTag,
} from '../../../protocol/core/room/key/crypto/password-proofs.ts'
import { hex } from '../crypto/golden.ts'
import { party } from './parties.ts'

it('has the golden proofs and password tag', async () => {
  const key = new Uint8Array(32).fill(9)
  const [ada, bob] = await Promise.all([party(1), party(2)])
  const tag = roomPasswordTag(key)

  expect({
    credentials: hex(passwordProof(key, ada)),
    link: hex(linkProof(key, ada, bob)),
    audience: Buffer.from(tag, 'base64url').readUIntBE(0, 6), // The tag's first bytes.
  }).toMatchInlineSnapshot(`
    {
      "audience": 39084861615126,
      "credentials": "d6db21fc2756179937deff032967d36af9eb0e3bc07004d2709a015380fc79e1",
      "link": "02fc4d74ea78d2791d4d6e0bdf81fe5b10fd77d2dadd724f144c30c62472dca2",
    }
  `)
  expect(tag).toBe('I4wnSuwWuAau5iPDVbRaUg')
})
