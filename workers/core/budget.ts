// Decides who pays for what a request writes (protocol/core/edge/budget/machine.ts), and pays for it.

import { Budget, type Payer } from '../../protocol/core/edge/budget/budget.ts'
import { PAYERS } from '../../protocol/core/edge/budget/limits.ts'
import type { Cost } from '../../protocol/core/edge/budget/machine.ts'
import type { EdgeContext, Env } from './feature.ts'
import { keyedHash, limitedAddress } from './middleware/client-address.ts'

/**
 * Returns the user of a closed edge as a payer, or else the client's address. The hash is keyed, so nobody can choose a user id or an
 * address that shares the budget of another.
 */
export function payerOf(c: EdgeContext, userId = c.get('userId')): Promise<Payer> {
  return payerOfRequest(c.req.raw, c.env, userId)
}

export async function payerOfRequest(request: Request, env: Env, userId?: string): Promise<Payer> {
  const address = limitedAddress(request, env)
  if (address === undefined) return undefined
  const hash = await keyedHash(env, userId === undefined ? `payer at ${address}` : `payer named ${userId}`)
  return new DataView(hash.buffer, hash.byteOffset).getUint32(0) % PAYERS
}

/** Pays for a write. Rejects if a quota is used up, which the client then sees as the error `quota`. */
export async function pay(c: EdgeContext, cost: Cost): Promise<void> {
  await new Budget(c.env, Date.now).pay(await payerOf(c), cost)
}

/** Pays for a write and makes it. The cost is refunded if `wrote` says that nothing was stored. */
export async function paidWrite<Result>(
  c: EdgeContext,
  cost: Cost,
  write: () => Promise<Result>,
  wrote: (result: Result) => boolean,
): Promise<Result> {
  const [budget, payer] = [new Budget(c.env, Date.now), await payerOf(c)]
  await budget.pay(payer, cost)
  const result = await write()
  if (!wrote(result)) budget.refund(payer, cost)
  return result
}
