// Tests that heavy payers cannot use up the day's budget for light ones.

import { expect, it } from 'vitest'
import { NETWORK_BUDGET, readScales } from '../../../protocol/core/edge/budget/limits.ts'
import { type Cost, Ledger, NOTHING } from '../../../protocol/core/edge/budget/machine.ts'

const MANY_ROWS: Cost = { rows: 9, bytes: 0 }
const MANY_BYTES: Cost = { rows: 0, bytes: 100_000 }
/** A new mailbox, a dozen messages and a small document. */
const LIGHT_DAY: Cost = { rows: 100, bytes: 500_000 }
const LIGHT_USER = 4_000

const isGranted = (ledger: Ledger, payer: number, cost: Cost) =>
  'advance' in ledger.draw(payer, cost, NOTHING, 0)

/** Lets the attackers write all that they can, one after the other or taking turns. */
function attack(ledger: Ledger, attackers: number, cost: Cost, order: string): void {
  const queue = Array.from({ length: attackers }, (_, payer) => payer)

  for (let payer = queue.shift(); payer !== undefined; payer = queue.shift()) {
    if (isGranted(ledger, payer, cost)) {
      queue.splice(order === 'in turns' ? queue.length : 0, 0, payer)
    }
  }
}

it.each([
  { attackers: 12, scale: 1, lightUsers: 100 },
  { attackers: 30, scale: 1, lightUsers: 20 },
  { attackers: 100, scale: 20, lightUsers: 100 },
])(
  'serves $lightUsers light users after $attackers accounts took all they could, at scale $scale',
  ({ attackers, scale, lightUsers }) => {
    for (const order of ['one by one', 'in turns']) {
      for (const cost of [MANY_ROWS, MANY_BYTES]) {
        const ledger = new Ledger({ network: scale, payer: scale })
        attack(ledger, attackers, cost, order)

        for (let user = 0; user < lightUsers; user++) {
          expect(isGranted(ledger, LIGHT_USER - user, LIGHT_DAY), `user ${user}`).toBe(true)
        }

        expect(ledger.describeExhausted(0)).toBeUndefined()
      }
    }
  },
)

it('grants the whole budget to enough light users', () => {
  const ledger = new Ledger(readScales({}))

  attack(ledger, 1_000, MANY_ROWS, 'in turns')

  expect(ledger.state.total.rows).toBe(NETWORK_BUDGET.rows)
})

it('tells a heavy payer why its budget is smaller than usual', () => {
  const ledger = new Ledger(readScales({}))

  attack(ledger, 12, MANY_ROWS, 'in turns')

  expect(ledger.draw(0, MANY_ROWS, NOTHING, 0)).toEqual({
    exhausted: expect.stringMatching(/this address or user.*the network's own is running out/),
  })
})
