// Tests what one account of the ledger grants in a day.

import { describe, expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { Account, isGranted, NOTHING } from '../../../protocol/core/edge/allowance/account.ts'
import {
  DAILY_ALLOWANCES,
  REFILLS_PER_DAY,
  RESERVE,
} from '../../../protocol/core/edge/allowance/limits.ts'
import type { ChargedAccount } from '../../../protocol/core/edge/allowance/payer.ts'

/** With the account's own row, each draw takes ten rows. */
const COST = { rows: 9, bytes: 0 }
const GUEST = { isUser: false, purpose: 'ordinary' } as const
const RECOVERY = { ...GUEST, purpose: 'recovery' } as const

/** Draws until the account refuses, and returns the number of rows granted. */
function drain(account: Account, options: Omit<ChargedAccount, 'accountId'> = GUEST): number {
  let rows = 0
  while (isGranted(account.draw(COST, NOTHING, options))) {
    rows += 10
  }

  return rows
}

function exhaustedAccount(): Account {
  const account = new Account(undefined, 1, DAY_MS)
  expect(drain(account)).toBe(DAILY_ALLOWANCES.address.rows)
  return account
}

it('stays used up until midnight, even after a restart or with a clock that has gone back', () => {
  const { state } = exhaustedAccount()

  expect(drain(new Account(state, 1, 2 * DAY_MS - 1))).toBe(0)
  expect(drain(new Account(state, 1, DAY_MS - 1))).toBe(0)
  expect(drain(new Account(state, 1, 2 * DAY_MS))).toBe(DAILY_ALLOWANCES.address.rows)
})

it('grants more as soon as the operator raises the scale', () => {
  expect(drain(new Account(exhaustedAccount().state, 3, DAY_MS))).toBe(
    2 * DAILY_ALLOWANCES.address.rows,
  )
})

it('keeps a quarter of the allowance from uploads', () => {
  const account = new Account(undefined, 1, 0)
  while (isGranted(account.drawForUpload(COST, COST, GUEST))) {}

  expect(drain(account)).toBe(DAILY_ALLOWANCES.address.rows / 4)
})

it("keeps a quarter of a guest's allowance from automatic writes", () => {
  const account = new Account(undefined, 1, 0)
  drain(account, { ...GUEST, purpose: 'automatic' })

  expect(drain(account)).toBe(DAILY_ALLOWANCES.address.rows / 4)
})

it.each([
  ['ordinary', DAILY_ALLOWANCES.user.rows],
  ['automatic', DAILY_ALLOWANCES.automatic.rows],
] as const)("stops a user's %s writes too", (purpose, rows) => {
  expect(drain(new Account(undefined, 1, 0), { isUser: true, purpose })).toBe(rows)
})

describe('the reserve', () => {
  it('is untouched by ordinary writes, and is named when it is used up too', () => {
    const account = exhaustedAccount()

    expect(drain(account, RECOVERY)).toBe(RESERVE.rows)
    expect(account.draw(COST, NOTHING, RECOVERY)).toEqual({
      exhausted: expect.stringContaining('the reserve for recovering from a theft'),
    })
  })

  it('is refilled only a few times a day for each cause', () => {
    const account = exhaustedAccount()
    let rows = drain(account, RECOVERY)

    for (let round = 0; round < 20; round++) {
      account.refillReserve({ cause: round < 10 ? 'tokens' : 'logins' })
      rows += drain(account, RECOVERY)
    }

    expect(rows).toBe((1 + 2 * REFILLS_PER_DAY) * RESERVE.rows)
  })

  it('is refilled once for a login, however often that ends the others', () => {
    const account = exhaustedAccount()
    drain(account, RECOVERY)

    const granted = [1, 1, 2].map((sparedLoginMs) => {
      account.refillReserve({ cause: 'logins', sparedLoginMs })
      return drain(account, RECOVERY)
    })

    expect(granted).toEqual([RESERVE.rows, 0, RESERVE.rows])
  })

  it("is refilled whenever the application's server asks, without adding up", () => {
    const account = exhaustedAccount()

    for (let round = 0; round < 10; round++) {
      account.refillReserve({ cause: 'logins', isByServer: true })
      account.refillReserve({ cause: 'logins', isByServer: true })

      expect([drain(account), drain(account, RECOVERY)]).toEqual([0, RESERVE.rows])
    }
  })
})
