// Pins the code that goes with each reason. Other tests compare only the reason.

import { expect, it } from 'vitest'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'

it.each([
  ['device-removed', 'signed-out'],
  ['identity-replaced', 'signed-out'],
  ['passphrase-missing', 'identity-locked'],
  ['wrong-passphrase', 'identity-locked'],
  ['secret-failed', 'identity-locked'],
  ['identity-taken', 'identity-conflict'],
  ['identity-unknown', 'not-found'],
  ['user-unknown', 'not-found'],
  ['identity-damaged', 'damaged'],
  ['backup-damaged', 'damaged'],
  ['storage-evicted', 'storage-failed'],
] as const)('reports %s with the code %s', (reason, code) => {
  expect(identityError(reason, 'the cause')).toMatchObject({ code, reason, message: 'the cause' })
})
