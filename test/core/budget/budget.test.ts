// Tests the ledger that tracks storage budgets, and the allowances that isolates draw from it.

import { describe, expect, it } from 'vitest'
import { Budget } from '../../../protocol/core/edge/budget/budget.ts'
import {
  NETWORK_BUDGET,
  PAYER_BUDGET,
  readScales,
  type ScaleSettings,
  STORED_BYTES_MAX,
} from '../../../protocol/core/edge/budget/limits.ts'
import {
  type Amount,
  type Cost,
  Ledger,
  NOTHING,
} from '../../../protocol/core/edge/budget/machine.ts'
import { findQuotaProblem, quotaError } from '../../../protocol/core/edge/budget/quota.ts'

const DAY_MS = 86_400_000
const WRITE: Cost = { rows: 2, bytes: 1_000, retentionDays: 30 }

/**
 * Draws from the ledger until it refuses. Returns the number of granted draws and the reason for
 * the refusal.
 */
function drain(ledger: Ledger, payer: number, cost: Cost, nowMs: number) {
  for (let grants = 0; ; grants++) {
    const draw = ledger.draw(payer, cost, NOTHING, nowMs)
    if ('exhausted' in draw) {
      return { grants, ...draw }
    }
  }
}

describe('the ledger', () => {
  it('refuses a payer that has used up its daily budget, and still serves other payers', () => {
    const ledger = new Ledger(readScales({}))
    expect(drain(ledger, 1, WRITE, DAY_MS)).toEqual({
      grants: PAYER_BUDGET.rows / 3,
      exhausted: expect.stringContaining('this address'),
    })
    expect(ledger.draw(2, WRITE, NOTHING, DAY_MS)).toEqual({ advance: NOTHING })
    expect(ledger.describeExhausted(DAY_MS)).toBeUndefined()
  })

  it('gives a payer no more when only the budget of the network is raised', () => {
    const grantsWith = (settings: ScaleSettings) =>
      drain(new Ledger(readScales(settings)), 1, WRITE, DAY_MS).grants

    expect(grantsWith({ BUDGET_SCALE: '20' })).toBe(grantsWith({}))
    expect(grantsWith({ BUDGET_SCALE: '20', USER_BUDGET_SCALE: '2' })).toBe(2 * grantsWith({}))
  })

  it('refuses everyone until the next day once the network’s budget is reached, even after a restart', () => {
    const ledger = new Ledger(readScales({}))
    for (let payer = 0; payer < 100; payer++) {
      drain(ledger, payer, WRITE, DAY_MS)
    }

    expect(ledger.state.total.rows).toBeLessThanOrEqual(NETWORK_BUDGET.rows)
    const restarted = new Ledger(readScales({}), ledger.state)
    expect(restarted.describeExhausted(2 * DAY_MS - 1)).toContain('of this network is used up')
    expect(
      new Ledger(readScales({}, 2), ledger.state).describeExhausted(2 * DAY_MS - 1),
    ).toBeUndefined()
    expect(restarted.describeExhausted(2 * DAY_MS)).toBeUndefined()
  })

  it('stays within the storage limit and has capacity left every day, even if ten addresses store all they can for a year', () => {
    const ledger = new Ledger(readScales({}))
    const large = { rows: 2, bytes: 500_000, retentionDays: 180 }

    for (let day = 1; day <= 365; day++) {
      expect(ledger.describeExhausted(day * DAY_MS), `day ${day}`).toBeUndefined()
      expect(drain(ledger, 0, large, day * DAY_MS).grants).toBeGreaterThan(0)
      expect(
        ledger.describeExhausted(day * DAY_MS),
        'after one address has used up its budget',
      ).toBeUndefined()

      for (let payer = 1; payer < 10; payer++) {
        drain(ledger, payer, large, day * DAY_MS)
      }

      expect(ledger.storedBytes).toBeLessThanOrEqual(STORED_BYTES_MAX)
    }
  })

  it('reports that storage is nearly full when that reduces the budget, and restores the full budget when data is released', () => {
    const ledger = new Ledger(readScales({}))
    const large = { rows: 2, bytes: 100_000, retentionDays: 180 }

    for (let day = 1; day <= 20; day++) {
      for (let payer = 0; payer < 10; payer++) {
        drain(ledger, payer, large, day * DAY_MS)
      }
    }

    expect(drain(ledger, 0, { ...large, bytes: 1_000_000 }, 20 * DAY_MS).exhausted).toContain(
      'storage is nearly full',
    )
    ledger.release(STORED_BYTES_MAX / 2)
    expect(drain(ledger, 1, large, 21 * DAY_MS).grants).toBe(PAYER_BUDGET.bytes / large.bytes)
  })
})

describe('allowances', () => {
  let nowMs = 0

  /** Advances the clock to a new day, so that the isolate starts without any allowances. */
  function start() {
    nowMs += DAY_MS
    const [ledger, calls] = [new Ledger(readScales({})), { count: 0 }]
    const run = async (_: string, args: readonly unknown[]) => {
      calls.count++
      return ledger.draw(...(args as [number, Cost, Amount]), nowMs)
    }

    return {
      calls,
      newBudget: () =>
        new Budget({ SERVICE_OBJECTS: { getByName: () => ({ run }) } }, 'default', () => nowMs),
    }
  }

  it('let concurrent requests use 98% to 100% of a payer’s budget with only a few ledger calls', async () => {
    const { calls, newBudget } = start()
    const objects = [newBudget(), newBudget(), newBudget()]
    const results = await Promise.allSettled(
      Array.from({ length: 6_000 }, (_, index) => objects[index % 3]?.pay(1, WRITE)),
    )
    const rows = WRITE.rows * results.filter(({ status }) => status === 'fulfilled').length
    expect(rows).toBeGreaterThan(0.98 * PAYER_BUDGET.rows)
    expect(rows).toBeLessThanOrEqual(PAYER_BUDGET.rows)
    expect(calls.count).toBeLessThan(200)
    expect(findQuotaProblem((results.at(-1) as PromiseRejectedResult).reason)).toContain(
      'this address',
    )
  })

  it('reuse a refunded amount without another ledger call, and do not charge a client whose IP address is unknown', async () => {
    const { calls, newBudget } = start()
    const budget = newBudget()
    await budget.pay(1, WRITE)
    budget.refund(1, WRITE)
    await budget.pay(1, WRITE)
    await budget.pay('local', { ...WRITE, rows: 1e9 })
    expect(calls.count).toBe(1)
  })

  it('pay for a batch with one ledger call, unless its writes differ in retention', async () => {
    const { calls, newBudget } = start()
    expect(await newBudget().payInOrder(1, Array(50).fill(WRITE))).toBe(50)
    expect(calls.count).toBe(1)
    expect(await newBudget().payInOrder(2, [WRITE, { ...WRITE, retentionDays: 1 }])).toBe(2)
    expect(calls.count).toBe(3)
  })

  it('pay only for the leading writes of a batch that exceeds the budget, and reject if the first is refused', async () => {
    const budget = start().newBudget()
    const large = { ...WRITE, rows: 0.4 * PAYER_BUDGET.rows }
    expect(await budget.payInOrder(1, [large, large, large, WRITE])).toBe(2)
    await expect(budget.payInOrder(1, [large, WRITE])).rejects.toThrow('quota')
  })

  it('still grant a small write after they have refused a large one', async () => {
    const budget = start().newBudget()
    await expect(budget.pay(1, { ...WRITE, rows: 1e6 })).rejects.toThrow('quota')
    await budget.pay(1, WRITE)
  })
})

it("recognises our quota errors and Cloudflare's, even when they are wrapped in another error", () => {
  const cloudflare = new Error('Exceeded allowed rows written in Durable Objects free tier.')
  expect(findQuotaProblem(new Error('Failed query', { cause: cloudflare }))).toContain(
    'rows written',
  )
  expect(findQuotaProblem(quotaError('used up'))).toBe('used up')
  expect(findQuotaProblem(new Error('Network connection lost.'))).toBeUndefined()
})

it('reports how far the budgets of payers have shrunk', () => {
  const ledger = new Ledger(readScales({}))
  drain(ledger, 0, WRITE, 0)
  expect(ledger.payerShare(0)).toBe(1)

  for (let payer = 1; payer < 12; payer++) {
    drain(ledger, payer, WRITE, 0)
  }

  expect(ledger.describeExhausted(0)).toBeUndefined()
  expect(ledger.payerShare(0)).toBeLessThan(0.5)
  expect(ledger.payerShare(DAY_MS)).toBe(1)

  ledger.recordRestored(STORED_BYTES_MAX, DAY_MS)
  expect(ledger.payerShare(DAY_MS)).toBeLessThan(0.02)
})

it("pays for a network's writes while the object of another is overloaded, on a closed edge", async () => {
  let overloaded: string | undefined
  const getByName = (name: string) => ({
    async run() {
      overloaded ??= name
      return name === overloaded ? Promise.reject(new Error('overloaded')) : { advance: NOTHING }
    },
  })
  const env = { TOKEN_SECRET: 'secret', SERVICE_OBJECTS: { getByName } }
  const payIn = (network: string) =>
    new Budget(env, network, () => 0).tryToPay(1, { rows: 1, bytes: 1, retentionDays: 1 })

  expect([await payIn('acme'), await payIn('globex')]).toEqual([false, true])
})

it('logs a failure of the budget service that its caller does not see', async () => {
  const outage = new Error('the service is down')
  const env = { SERVICE_OBJECTS: { getByName: () => ({ run: () => Promise.reject(outage) }) } }
  const logged: unknown[] = []
  const budget = new Budget(
    env,
    'default',
    () => 0,
    (_, error) => logged.push(error),
  )

  expect(await budget.tryToPay(77, { rows: 1, bytes: 1, retentionDays: 77 })).toBe(false)
  await budget.release(1)
  expect(logged).toEqual([outage, outage])
})
