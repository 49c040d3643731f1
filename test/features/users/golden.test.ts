// Compares what ties a user to a key with golden values. If one changes, the protocol has changed,
// and proofs/pins.pv and proofs/logins.pv must change with it.

import { expect, it } from 'vitest'
import { createIdentitySecret } from '../../../client/core/login/create-token.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { safetyNumber } from '../../../protocol/features/users/safety-number.ts'
import { fixedRandom } from '../../core/crypto/golden.ts'

it('matches the golden safety number, from either side', () => {
  const random = fixedRandom('golden users')
  const ada = peerIdText(random(32))
  const bob = peerIdText(random(32))

  expect(safetyNumber(bob, ada)).toBe(safetyNumber(ada, bob))
  expect(safetyNumber(ada, bob)).toMatchInlineSnapshot(
    `"36319 96103 99593 10841 48530 94314 37380 07600"`,
  )
})

it('matches the golden secret of a replaced identity', async () => {
  const secret = await createIdentitySecret('k'.repeat(32), {
    network: 'default',
    userId: 'ada',
    version: 2,
  })

  expect(secret).toMatchInlineSnapshot(
    `"waypost-secret-yTV0u-25arLtbZIbSbcn4JpGZzlupwJd3h6vYzn27zM"`,
  )
})
