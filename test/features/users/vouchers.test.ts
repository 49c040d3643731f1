// The daily quota of vouchers.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import {
  addVoucher,
  type IssuedVoucher,
  VOUCHERS_TOTAL_MAX,
} from '../../../protocol/features/users/vouchers.ts'

/** Requests 1,100 vouchers with a quota of three, and returns those that were issued. */
function request(
  accountsOf: (attempt: number) => string[],
  before: IssuedVoucher[] = [],
  nowMs = 0,
) {
  let issued = before
  for (let attempt = 0; attempt < 1_100; attempt++) {
    issued = addVoucher(issued, accountsOf(attempt), 3, nowMs) ?? issued
  }

  return issued
}

it('gives no more vouchers to many identities at one address, or to one identity at many addresses', () => {
  expect(request((attempt) => [`peer ${attempt}`, 'address'])).toHaveLength(3)
  expect(request((attempt) => ['peer', `address ${attempt}`])).toHaveLength(3)
})

it('bounds the vouchers of the whole network, and forgets them on the next day', () => {
  const issued = request((attempt) => [`peer ${attempt}`])
  expect(issued).toHaveLength(VOUCHERS_TOTAL_MAX)
  expect(request(() => ['peer 0'], issued, DAY_MS)).toHaveLength(3)
})
