// The type numbers in mail's wire format must never change their meaning, so these lists may only
// grow.

import { expect, it } from 'vitest'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { MAIL_FRAME } from '../../../protocol/mail/frames.ts'
import { MAIL_PROOF } from '../../../protocol/mail/put-request.ts'
import { describeNumbers } from '../../core/wire/number-tables.ts'

const FRAMES_EVER = {
  96: 'hello',
  97: 'ready',
  98: 'put',
  99: 'stored',
  100: 'refused',
  101: 'envelope',
  102: 'ack',
  103: 'prekeysLeft',
  104: 'signedPrekey',
  105: 'deviceReplaced',
}

describeNumbers([
  ['mail frames', MAIL_FRAME, FRAMES_EVER],
  ['mail proofs', MAIL_PROOF, { 1: 'access', 2: 'proofOfWork', 3: 'login' }],
])

it('mail frames and core frames use different type numbers, because both are sent over a mailbox socket', () => {
  const numbers = [...Object.values(FRAME), ...Object.values(MAIL_FRAME)]
  expect(new Set(numbers).size).toBe(numbers.length)
})
