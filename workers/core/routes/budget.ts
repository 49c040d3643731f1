// Lets the admin correct the ledger's total of stored bytes, because that total is an estimate and
// tends to be too high.

import type { BudgetService } from '../../../protocol/core/edge/budget/budget.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import type { Route } from '../feature.ts'
import * as s from '../schema.ts'
import { getBody } from '../validation.ts'

const Stored = s.object({ storedBytes: s.count })

export const budgetRoute: Route = {
  summary: 'Lower the total of stored bytes that the budget of a network counts',
  access: 'admin',
  priority: 'critical',
  query: { network: s.networkName },
  body: s.json(
    'The number of bytes that are actually stored. A number above the current total has no effect',
    Stored,
  ),
  bytesMax: 256,
  responses: { 200: s.json('The new total', Stored) },
  async handler(c) {
    const budget = serviceClient<BudgetService>(c.env, 'budget')
    const actual = getBody(c, Stored)

    const storedBytes = await budget.lowerStoredBytes(c.get('network'), actual.storedBytes)
    return c.json({ storedBytes })
  },
}
