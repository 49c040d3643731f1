// Tests how many uploads a day's allowance pays for, which the guide to files promises.

import { expect, it } from 'vitest'
import { Account, isGranted } from '../../../protocol/core/edge/allowance/account.ts'
import { uploadCost } from '../../../protocol/features/attachments/cost.ts'

it.each([
  ['a user', true, 149],
  ['a guest', false, 14],
])('lets %s upload photos of 4 MB until a limit', (_, isUser, expectedCount) => {
  const account = new Account(undefined, 1, 0)
  const photo = uploadCost(4_000_000)

  let count = 0
  while (isGranted(account.drawForUpload(photo, photo, { isUser, purpose: 'ordinary' }))) {
    count++
  }

  expect(count).toBe(expectedCount)
})
