// Tests that the default allowance refuses no honest user of a successful app. The names of the
// accounts, the payments and the ledger's objects are the real ones, but their rows are in memory.

import { afterEach, expect, it, vi } from 'vitest'
import { createPayments } from '../../../durable-objects/core/payments.ts'
import { StoredLedger } from '../../../durable-objects/core/stored-ledger.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import type { Cost } from '../../../protocol/core/edge/allowance/account.ts'
import { LEDGER_OBJECTS } from '../../../protocol/core/edge/allowance/limits.ts'
import type { EdgeContext } from '../../../workers/core/feature.ts'
import { getUserPayer } from '../../../workers/core/payments.ts'

/** A first login that opens mail. Without a login, `npm run cost` measures 42 rows and 146 kB. */
const SIGN_UP: Cost = { rows: 52, bytes: 156_000 }
/** The cost page's heaviest visits are charged 143 rows or 316 kB. A user makes five a day. */
const HEAVIEST_VISIT: Cost = { rows: 300, bytes: 2_000_000 }

afterEach(() => void vi.useRealTimers())

function startEdge() {
  vi.useFakeTimers({ toFake: ['Date'] })
  const databases = new Map<string, Map<string, unknown>>()

  // Every call finds its object restarted.
  function getByName(name: string) {
    const rows = databases.get(name) ?? new Map()
    databases.set(name, rows)

    const kv = {
      get: (key: string) => rows.get(key),
      put: (key: string, value: unknown) => rows.set(key, value),
      list: ({ limit }: { limit: number }) => [...rows].slice(0, limit),
    }
    const ctx = { storage: { kv, deleteAll: async () => rows.clear() } }
    const ledger = new StoredLedger(ctx as unknown as DurableObjectState, {})

    return {
      run: (_: string, args: readonly unknown[]) => ledger.draw(...(args as [number, Cost, Cost])),
    }
  }

  const env = {
    PASS_SECRET: 'a fixed secret, so that each run has the same accounts',
    SERVICE_OBJECTS: { getByName },
  }
  const context = { env, get: () => 'default' } as unknown as EdgeContext
  const payments = createPayments(env)

  /** Rejects if any of these users is refused. */
  async function serve(group: string, users: number, costs: readonly Cost[]): Promise<void> {
    const userIds = Array.from({ length: users }, (_, index) => `${group} ${index}`)
    const payers = await Promise.all(userIds.map((userId) => getUserPayer(context, userId)))

    for (const payer of payers) {
      for (const cost of costs) {
        await payments.pay(payer, cost)
      }
    }
  }

  const rowsByObject = () => [...databases.values()].map(({ size }) => size)
  return { serve, rowsByObject, rowCount: () => rowsByObject().reduce((sum, rows) => sum + rows) }
}

it('refuses none of 5,000 sign-ups with mail on a launch day', async () => {
  const edge = startEdge()
  await edge.serve('newcomer', 5_000, [SIGN_UP])

  expect(edge.rowCount()).toBe(5_000)
})

it('refuses none of 20,000 daily users, who each have an account in evenly loaded objects', async () => {
  const edge = startEdge()
  await edge.serve('regular', 20_000, Array(5).fill(HEAVIEST_VISIT))

  expect(edge.rowCount()).toBe(20_000)
  expect(Math.max(...edge.rowsByObject())).toBeLessThan((2 * 20_000) / LEDGER_OBJECTS)
})

it('refuses none of 100 sign-ups a day for two years, and forgets the earlier days', async () => {
  const edge = startEdge()
  for (let day = 0; day < 730; day++) {
    vi.setSystemTime(Date.now() + DAY_MS)
    await edge.serve(`day ${day}`, 100, [SIGN_UP])
  }

  expect(edge.rowCount()).toBeLessThan(2 * LEDGER_OBJECTS)
})
