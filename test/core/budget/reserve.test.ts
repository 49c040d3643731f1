// Tests the reserve from which users shut a thief out after their budget is used up.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import {
  NETWORK_RESERVE,
  PAYER_RESERVE,
  REFILLS_PER_DAY,
  readScales,
} from '../../../protocol/core/edge/budget/limits.ts'
import { Ledger, NOTHING } from '../../../protocol/core/edge/budget/machine.ts'
import { type Payer, withReserve } from '../../../protocol/core/edge/budget/payer.ts'

/** With the ledger's own row, each draw takes ten rows. */
const COST = { rows: 9, bytes: 0 }

/** Draws until the ledger refuses, and returns the number of rows granted. */
function drain(ledger: Ledger, payer: Payer, nowMs = 0): number {
  let rows = 0
  while ('advance' in ledger.draw(payer as number, COST, NOTHING, nowMs)) {
    rows += 10
  }

  return rows
}

function exhaustedLedger(): Ledger {
  const ledger = new Ledger(readScales({}))
  for (let payer = 100; ledger.describeExhausted(0) === undefined; payer++) {
    drain(ledger, payer)
  }

  drain(ledger, 1)
  return ledger
}

it("is untouched by ordinary writes, even once the network's budget is used up", () => {
  const ledger = exhaustedLedger()

  expect(drain(ledger, 1)).toBe(0)
  expect(drain(ledger, withReserve(1))).toBe(PAYER_RESERVE.rows)
})

it('is refilled only a few times a day, so that one payer leaves enough for another', () => {
  const ledger = exhaustedLedger()
  let rows = drain(ledger, withReserve(1))

  for (const cause of ['tokens', 'logins'] as const) {
    while (ledger.refillReserve(1, { cause }, 0)) {
      rows += drain(ledger, withReserve(1))
    }
  }

  expect(rows).toBe((1 + 2 * REFILLS_PER_DAY) * PAYER_RESERVE.rows)
  expect(drain(ledger, withReserve(2))).toBe(PAYER_RESERVE.rows)
})

it('is limited for all payers together, until the next day', () => {
  const ledger = exhaustedLedger()
  const payers = Array.from({ length: 20 }, (_, payer) => withReserve(payer))

  expect(payers.reduce<number>((sum, payer) => sum + drain(ledger, payer), 0)).toBe(
    NETWORK_RESERVE.rows,
  )
  drain(ledger, 1, DAY_MS)
  expect(drain(ledger, withReserve(1), DAY_MS)).toBe(PAYER_RESERVE.rows)
})

/** Returns a ledger in which strangers have used up the network's budget and its reserve. */
function emptyLedger(): Ledger {
  const ledger = exhaustedLedger()
  for (let payer = 100; payer < 120; payer++) {
    drain(ledger, withReserve(payer))
  }

  return ledger
}

it("gives logins nothing beyond the network's reserve, and says that it is used up", () => {
  const ledger = emptyLedger()

  for (let sparedLoginMs = 1; sparedLoginMs <= 8; sparedLoginMs++) {
    ledger.refillReserve(1, { cause: 'logins', sparedLoginMs }, 0)
    expect(drain(ledger, withReserve(1))).toBe(0)
  }

  expect(ledger.draw(withReserve(1) as number, COST, NOTHING, 0)).toEqual({
    exhausted: expect.stringContaining('the reserve for recovering from a theft'),
  })
})

it("keeps the server's credit for recovery, and restores it without adding up several", () => {
  const ledger = emptyLedger()

  for (let round = 0; round < 10; round++) {
    ledger.refillReserve(1, { cause: 'logins', isByServer: true }, 0)
    ledger.refillReserve(1, { cause: 'logins', isByServer: true }, 0)

    expect(drain(ledger, 1)).toBe(0)
    expect(drain(ledger, withReserve(2))).toBe(0)
    expect(drain(ledger, withReserve(1))).toBe(PAYER_RESERVE.rows)
  }
})
