// Numbers of mail on the wire never change their meaning. The lists here only ever grow.

import { expect, it } from 'vitest'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { MAIL_FRAME, MAIL_PROOF, MAIL_REFUSAL } from '../../protocol/mail/frame-types.ts'
import { describeNumbers } from '../core/wire/number-tables.ts'

const FRAMES_EVER = {
  96: 'hello',
  97: 'ready',
  98: 'put',
  99: 'stored',
  100: 'refused',
  101: 'envelope',
  102: 'ack',
  103: 'prekeysLeft',
}
const REFUSALS_EVER = {
  1: 'malformed',
  2: 'too-large',
  3: 'over-quota',
  4: 'rate-limited',
  5: 'bad-access',
  6: 'bad-proof-of-work',
  7: 'stale-proof-of-work',
  8: 'blocked',
  9: 'no-such-mailbox',
  10: 'internal',
  11: 'quota',
}

describeNumbers([
  ['mail frames', MAIL_FRAME, FRAMES_EVER],
  ['mail proofs', MAIL_PROOF, { 1: 'access', 2: 'proofOfWork' }],
  ['mail refusals', MAIL_REFUSAL, REFUSALS_EVER],
])

it('mail frames: share no number with frames of the core, because both travel on a mailbox socket', () => {
  const numbers = [...Object.values(FRAME), ...Object.values(MAIL_FRAME)]
  expect(new Set(numbers).size).toBe(numbers.length)
})
