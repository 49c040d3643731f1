// Tests the reserve from which users shut a thief out after their budget is used up.

import { expect, it } from 'vitest'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import {
  DEPLOYMENT_RESERVE,
  PAYER_RESERVE,
  RECOVERY_CREDIT,
  RECOVERY_CREDIT_RATE,
  REFILLS_PER_DAY,
} from '../../../protocol/core/edge/budget/limits.ts'
import { Ledger, NOTHING, withReserve } from '../../../protocol/core/edge/budget/machine.ts'

/** With the ledger's own row, each draw takes ten rows. */
const COST = { rows: 9, bytes: 0, retentionDays: 1 }

/** Draws until the ledger refuses, and returns the number of rows granted. */
function drain(ledger: Ledger, payer: number | undefined, nowMs = 0): number {
  let rows = 0
  while ('advance' in ledger.draw(payer as number, COST, NOTHING, nowMs)) {
    rows += 10
  }
  return rows
}

function exhaustedLedger(): Ledger {
  const ledger = new Ledger(1)
  for (let payer = 100; ledger.exhausted(0) === undefined; payer++) {
    drain(ledger, payer)
  }
  drain(ledger, 1)
  return ledger
}

it("is untouched by ordinary writes, even once the deployment's budget is used up", () => {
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

  const creditRows = RECOVERY_CREDIT_RATE.burst * RECOVERY_CREDIT.rows
  expect(rows).toBe((1 + 2 * REFILLS_PER_DAY) * PAYER_RESERVE.rows + creditRows)
  expect(drain(ledger, withReserve(2))).toBe(PAYER_RESERVE.rows)
})

it('is limited for all payers together, until the next day', () => {
  const ledger = exhaustedLedger()
  const payers = Array.from({ length: 20 }, (_, payer) => withReserve(payer))

  expect(payers.reduce<number>((sum, payer) => sum + drain(ledger, payer), 0)).toBe(
    DEPLOYMENT_RESERVE.rows,
  )
  drain(ledger, 1, DAY_MS)
  expect(drain(ledger, withReserve(1), DAY_MS)).toBe(PAYER_RESERVE.rows)
})

/** Returns a ledger in which strangers have used up the deployment's budget and its reserve. */
function emptyLedger(): Ledger {
  const ledger = exhaustedLedger()
  for (let payer = 100; payer < 120; payer++) {
    drain(ledger, withReserve(payer))
  }
  return ledger
}

/** Begins a replacement for payer 1, and returns the number of rows that it can then write. */
function replaceAndDrain(ledger: Ledger, sparedLoginMs: number, nowMs = 0): number {
  ledger.refillReserve(1, { cause: 'logins', sparedLoginMs }, nowMs)
  return drain(ledger, withReserve(1), nowMs)
}

it("pays for the owner's replacement after strangers and a thief have used up all else", () => {
  const ledger = emptyLedger()
  for (const stolenLoginMs of [1, 2]) {
    for (let count = 0; count < 10; count++) {
      replaceAndDrain(ledger, stolenLoginMs)
    }
  }

  expect(replaceAndDrain(ledger, 3)).toBe(RECOVERY_CREDIT.rows)
})

it('keeps the credit of a sign-out for recovery, and does not add up several', () => {
  const ledger = emptyLedger()
  for (let count = 0; count < 10; count++) {
    ledger.refillReserve(1, { cause: 'logins' }, 0)
  }

  expect(drain(ledger, 1)).toBe(0)
  expect(drain(ledger, withReserve(1))).toBe(RECOVERY_CREDIT.rows)
  expect(replaceAndDrain(ledger, 1)).toBe(RECOVERY_CREDIT.rows)
})

it('bounds the credit of someone who can log in at will, who delays the owner by an hour', () => {
  const ledger = emptyLedger()
  const lockedOutAtMs = 22 * HOUR_MS

  let rows = 0
  for (let nowMs = 0; nowMs <= lockedOutAtMs; nowMs += MINUTE_MS) {
    rows += replaceAndDrain(ledger, nowMs, nowMs)
  }

  const laterMs = lockedOutAtMs + HOUR_MS
  expect(rows).toBe((RECOVERY_CREDIT_RATE.burst + 22) * RECOVERY_CREDIT.rows)
  expect(replaceAndDrain(ledger, laterMs, laterMs)).toBe(RECOVERY_CREDIT.rows)
})
