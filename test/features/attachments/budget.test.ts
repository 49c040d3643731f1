// The budget of attachments must fit the Free plan beside the core's, however long it is used.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import {
  NETWORK_BUDGET,
  readScales,
  STORED_BYTES_MAX,
} from '../../../protocol/core/edge/budget/limits.ts'
import {
  ATTACHMENTS_STORED_BYTES_MAX,
  charge,
  NETWORK_UPLOADS,
  NO_UPLOADS,
  uploadCost,
} from '../../../protocol/features/attachments/budget.ts'

const PHOTO = uploadCost(3_000_000)

function newLedger(scale = 1, ALLOWANCE_SCALE = '1') {
  let totals = NO_UPLOADS

  /** Uploads photos until one is refused. */
  function drain(payer: number, day: number) {
    for (let photos = 0; ; photos++) {
      const result = charge(
        totals,
        { payer, cost: PHOTO, remaining: PHOTO, nowMs: day * DAY_MS },
        readScales({ ALLOWANCE_SCALE }, scale),
      )

      if (result.kind === 'refused') {
        return { photos, problem: result.problem }
      }

      totals = result.totals
    }
  }

  return { drain, storedBytes: () => totals.storedBytes }
}

it("leaves a fifth of the Free plan's storage and rows unused, together with the core's", () => {
  expect(STORED_BYTES_MAX + ATTACHMENTS_STORED_BYTES_MAX).toBeLessThanOrEqual(4e9)
  expect(NETWORK_BUDGET.rows + NETWORK_UPLOADS.rows).toBeLessThanOrEqual(80_000)
})

it('limits each payer and the network, and starts afresh on the next day', () => {
  const { drain } = newLedger()

  expect(drain(0, 1)).toEqual({ photos: 16, problem: expect.stringContaining('address or user') })

  for (const payer of [1, 2, 3]) {
    expect(drain(payer, 1).photos).toBe(16)
  }

  expect(drain(5, 1).problem).toContain('of this network is used up')
  expect(drain(0, 2).photos).toBe(16)
})

it('never forgets stored bytes, even after years', () => {
  const { drain, storedBytes } = newLedger()

  for (let day = 1; day <= 1_000; day++) {
    drain(day, day)
  }

  expect(storedBytes()).toBeLessThanOrEqual(ATTACHMENTS_STORED_BYTES_MAX)
  expect(drain(0, 2_000)).toEqual({ photos: 0, problem: expect.stringContaining('is full') })
})

it('gives a payer more only if both scales are raised, and refuses everything at 0', () => {
  expect(newLedger(2).drain(0, 1).photos).toBe(16)
  expect(newLedger(1, '2').drain(0, 1).photos).toBe(16)
  expect(newLedger(2, '2').drain(0, 1).photos).toBe(33)
  expect(newLedger(0).drain(0, 1).problem).toContain('does not store')
})

it('lets no payer fill the storage, however long it uploads', () => {
  const { drain } = newLedger()

  for (let day = 1; day <= 100; day++) {
    drain(0, day)
  }

  expect(drain(0, 101).problem).toContain('storage for the attachments of this address or user')
  expect(drain(1, 101).photos).toBe(16)
})

it('keeps room for a photo while five payers take all they can, day after day', () => {
  const { drain } = newLedger()

  for (let day = 1; day <= 10; day++) {
    for (const payer of [0, 1, 2, 3, 4]) {
      drain(payer, day)
    }

    expect(drain(100 + day, day).photos).toBeGreaterThan(0)
  }
})
