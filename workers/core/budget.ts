// Charges the storage writes of a request to the caller's daily budget (see
// protocol/core/edge/budget/machine.ts). Route handlers call `pay` or `paidWrite`, or pass the
// result of `getPayer` to the Durable Object that does the writing. A *payer* is the number of a
// budget account, derived from a user id or an IP address.

import { Budget, type Payer } from '../../protocol/core/edge/budget/budget.ts'
import { PAYER_ACCOUNTS } from '../../protocol/core/edge/budget/limits.ts'
import { type Cost, withReserve } from '../../protocol/core/edge/budget/machine.ts'
import type { EdgeContext, Env } from './feature.ts'
import { keyedHash, limitedAddress, splitSubnet } from './middleware/client-address.ts'

/** The number of budgets that all addresses of one IPv6 /48 share. */
const ACCOUNTS_PER_RANGE = 8

/**
 * Returns the budget to charge. This is the user's budget if there is a user id, or the budget of
 * the client's address if there is none. The hash is keyed, so an attacker cannot choose a user id
 * or address range that shares someone else's budget.
 */
export async function getPayer(c: EdgeContext, userId = c.get('userId')): Promise<Payer> {
  const payer = await getRequestPayer(c.req.raw, c.env, userId)
  // If a user's device is stolen, the thief can use up the user's budget. Requests that recover
  // from the theft may therefore also draw on a small reserve.
  return c.get('mayUseReserve') ? withReserve(payer) : payer
}

/** Resolves to undefined for a local request, such as one in development, which has no account. */
export async function getRequestPayer(request: Request, env: Env, userId?: string): Promise<Payer> {
  const address = limitedAddress(request, env)
  if (address === undefined) {
    return undefined
  }

  if (userId !== undefined) {
    return payerOfUser(env, userId)
  }

  return hashToPayer(env, accountNameFor(address))
}

/**
 * Returns the name of the account that an address is charged to. An IPv4 address has an account of
 * its own.
 *
 * An IPv6 client could get any number of budgets by changing its address, because one home often
 * has the 256 subnets of a /56, and anyone can get a /48. All subnets of a /48 therefore share a
 * few accounts. Each /56 uses only two of them, so that one home cannot exhaust those of all its
 * neighbours.
 */
function accountNameFor(address: string): string {
  const { range, subnet } = splitSubnet(address)
  if (subnet === undefined) {
    return `payer at ${range}`
  }

  // The high byte of the subnet identifies the /56, and its lowest bit picks one of two accounts.
  const home = subnet >> 8
  const account = (home + (subnet % 2)) % ACCOUNTS_PER_RANGE
  return `payer at ${range} ${account}`
}

export const payerOfUser = (env: Env, userId: string) => hashToPayer(env, `payer named ${userId}`)

async function hashToPayer(env: Env, name: string): Promise<number> {
  const hash = await keyedHash(env, name)
  return new DataView(hash.buffer, hash.byteOffset).getUint32(0) % PAYER_ACCOUNTS
}

/**
 * Charges a write to the caller's budget. Rejects if a quota is exhausted, which the client sees as
 * the error `quota`.
 */
export async function pay(c: EdgeContext, cost: Cost): Promise<void> {
  await new Budget(c.env, Date.now).pay(await getPayer(c), cost)
}

/**
 * Charges a write to the caller's budget and performs it. The cost is refunded if `hasStored`
 * reports that nothing was stored.
 */
export async function paidWrite<Result>(
  c: EdgeContext,
  cost: Cost,
  write: () => Promise<Result>,
  hasStored: (result: Result) => boolean,
): Promise<Result> {
  const budget = new Budget(c.env, Date.now)
  const payer = await getPayer(c)
  await budget.pay(payer, cost)

  const result = await write()
  if (!hasStored(result)) {
    budget.refund(payer, cost)
  }

  return result
}
