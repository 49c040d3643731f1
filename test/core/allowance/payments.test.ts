// Tests how isolates pay for writes, with the advances that they draw from the ledger.

import { describe, expect, it } from 'vitest'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { Account, type Cost } from '../../../protocol/core/edge/allowance/account.ts'
import { DAILY_ALLOWANCES } from '../../../protocol/core/edge/allowance/limits.ts'
import { Payments } from '../../../protocol/core/edge/allowance/payments.ts'
import { findQuotaProblem, quotaError } from '../../../protocol/core/edge/allowance/quota.ts'

const DAY_MS = 86_400_000
const WRITE: Cost = { rows: 2, bytes: 1_000 }

describe('advances', () => {
  let nowMs = 0

  /** Advances the clock to a new day, so that the isolate starts without any advances. */
  function start() {
    nowMs += DAY_MS
    const [account, calls] = [new Account(undefined, 1, nowMs), { count: 0 }]
    const run = async (_: string, args: readonly unknown[]) => {
      calls.count++
      return account.draw(args[1] as Cost, args[2] as Cost, { isUser: false, purpose: 'ordinary' })
    }

    return {
      calls,
      newPayments: () =>
        new Payments(
          { SERVICE_OBJECTS: { getByName: () => ({ run }) } },
          { nowMs: () => nowMs, withDeadline, logFailure: () => {}, isDiskNearlyFull: () => false },
        ),
    }
  }

  it('let concurrent requests use 98% to 100% of a payer’s allowance with only a few ledger calls', async () => {
    const { calls, newPayments } = start()
    const objects = [newPayments(), newPayments(), newPayments()]
    const results = await Promise.allSettled(
      Array.from({ length: 6_000 }, (_, index) => objects[index % 3]?.pay(1, WRITE)),
    )
    const rows = WRITE.rows * results.filter(({ status }) => status === 'fulfilled').length
    expect(rows).toBeGreaterThan(0.98 * DAILY_ALLOWANCES.address.rows)
    expect(rows).toBeLessThanOrEqual(DAILY_ALLOWANCES.address.rows)
    expect(calls.count).toBeLessThan(200)
    expect(findQuotaProblem((results.at(-1) as PromiseRejectedResult).reason)).toContain(
      'this address',
    )
  })

  it('reuse a refunded amount without another ledger call, and do not charge a client whose IP address is unknown', async () => {
    const { calls, newPayments } = start()
    const payments = newPayments()
    await payments.pay(1, WRITE)
    payments.refund(1, WRITE)
    await payments.pay(1, WRITE)
    await payments.pay('local', { ...WRITE, rows: 1e9 })
    expect(calls.count).toBe(1)
  })

  it('pay for a batch with one ledger call', async () => {
    const { calls, newPayments } = start()
    expect(await newPayments().payInOrder(1, Array(50).fill(WRITE))).toBe(50)
    expect(calls.count).toBe(1)
  })

  it('pay only for the leading writes of a batch that exceeds the allowance, and reject if the first is refused', async () => {
    const payments = start().newPayments()
    const large = { ...WRITE, rows: 0.4 * DAILY_ALLOWANCES.address.rows }
    expect(await payments.payInOrder(1, [large, large, large, WRITE])).toBe(2)
    await expect(payments.payInOrder(1, [large, WRITE])).rejects.toThrow('quota')
  })

  it('keep the payment of a task that, when it runs again, has nothing to write', async () => {
    const { calls, newPayments } = start()
    const payments = newPayments()

    let runs = 0
    await payments.runCharged(async (charge) => ++runs === 1 && charge(1, WRITE))
    await payments.pay(1, WRITE)

    expect([runs, calls.count]).toEqual([2, 1])
  })

  it('charge once for a write that Cloudflare keeps refusing', async () => {
    const { calls, newPayments } = start()

    for (let retry = 0; retry < 20; retry++) {
      const writing = newPayments().runCharged(async (charge) => {
        charge(1, WRITE)
        throw new Error('Exceeded allowed bytes stored in Durable Objects free tier.')
      })
      await expect(writing).rejects.toThrow('free tier')
    }

    expect(calls.count).toBe(1)
  })

  it('still grant a small write after they have refused a large one', async () => {
    const payments = start().newPayments()
    await expect(payments.pay(1, { ...WRITE, rows: 1e6 })).rejects.toThrow('quota')
    await payments.pay(1, WRITE)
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

it('logs a failure of the ledger that its caller does not see', async () => {
  const outage = new Error('the service is down')
  const env = { SERVICE_OBJECTS: { getByName: () => ({ run: () => Promise.reject(outage) }) } }
  const logged: unknown[] = []
  const payments = new Payments(env, {
    nowMs: () => 0,
    withDeadline,
    logFailure: (_, error) => logged.push(error),
    isDiskNearlyFull: () => false,
  })

  expect(await payments.tryToPay(77, { rows: 1, bytes: 1 })).toBe(false)
  expect(logged).toEqual([outage])
})
