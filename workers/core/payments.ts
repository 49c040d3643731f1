// Charges the storage writes of a request to the caller's daily allowance (see
// protocol/core/edge/allowance/account.ts). Route handlers call `pay` or `paidWrite`, or pass the
// result of `getPayer` to the Durable Object that does the writing.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { Cost } from '../../protocol/core/edge/allowance/account.ts'
import {
  PAYER_ACCOUNTS,
  type Payer,
  packAccount,
  withPurpose,
} from '../../protocol/core/edge/allowance/payer.ts'
import { Payments, type PaymentsHost } from '../../protocol/core/edge/allowance/payments.ts'
import { addressToLimit, splitSubnet } from './client-address.ts'
import { isDiskNearlyFull } from './disk-state.ts'
import { keyedHash } from './edge-keys.ts'
import type { EdgeContext, Env } from './feature.ts'
import { logFailure } from './metrics/log.ts'

/** The number of accounts that all addresses of one IPv6 /48 share. */
const ACCOUNTS_PER_RANGE = 8

const host: PaymentsHost = {
  nowMs: () => Date.now(),
  withDeadline,
  isDiskNearlyFull,
  logFailure: (problem, error) => logFailure(problem)(error),
}

/**
 * Returns the account of the user, or else of the address, marked with the purpose of this
 * request's writes.
 */
export async function getPayer(c: EdgeContext, userId = c.get('userId')): Promise<Payer> {
  const isLimitedUser = userId !== undefined && addressToLimit(c.req.raw, c.env) !== undefined
  const payer = await (isLimitedUser ? getUserPayer(c, userId) : getAddressPayer(c.req.raw, c.env))

  // If a user's device is stolen, the thief can use up the user's allowance. Requests that recover
  // from the theft may therefore also draw on a small reserve.
  if (c.get('mayUseReserve')) {
    return withPurpose(payer, 'recovery')
  }

  return c.get('isAutomatic') ? withPurpose(payer, 'automatic') : payer
}

/**
 * Returns the account of the client's address. A request that is exempt from rate limits, as in
 * development, has no account, and its payer is `local`.
 */
export async function getAddressPayer(request: Request, env: Env): Promise<Payer> {
  const address = addressToLimit(request, env)
  if (address === undefined) {
    return 'local'
  }

  return hashToPayer(env, accountNameFor(address))
}

/**
 * Returns the name of the account that an address is charged to. An IPv4 address has an account of
 * its own.
 *
 * An IPv6 client could get any number of accounts by changing its address, because one home often
 * has the 256 subnets of a /56, and anyone can get a /48. All subnets of a /48 therefore share a
 * few accounts. Each /56 uses only two of them, so that one home cannot exhaust those of all its
 * neighbours.
 */
function accountNameFor(address: string): string {
  const { range, subnet } = splitSubnet(address)
  if (subnet === undefined) {
    return `payer at ${range}`
  }

  // `subnet` has 16 bits, of which the upper 8 identify the /56.
  const home = subnet >> 8

  // The /56 selects an account for its even subnets, and its odd subnets use the next one.
  const account = (home + (subnet % 2)) % ACCOUNTS_PER_RANGE

  return `payer at ${range} ${account}`
}

export async function getUserPayer(c: EdgeContext, userId: string): Promise<number> {
  const accountId = await hashToPayer(c.env, `payer named ${c.get('network')}/${userId}`)
  return packAccount({ accountId, isUser: true, purpose: 'ordinary' })
}

/** The hash is keyed, so an attacker cannot choose a name that shares someone else's account. */
async function hashToPayer(env: Env, name: string): Promise<number> {
  const hash = await keyedHash(env, name)
  const firstBits = new DataView(hash.buffer, hash.byteOffset).getBigUint64(0)
  return Number(firstBits % BigInt(PAYER_ACCOUNTS))
}

/**
 * Charges a write to the caller's allowance. Rejects if a quota is exhausted, which the client sees
 * as the error `quota`.
 */
export async function pay(c: EdgeContext, cost: Cost): Promise<void> {
  await new Payments(c.env, host).pay(await getPayer(c), cost)
}

/** Like `pay`, for an optional write. Resolves to false if that must be skipped. */
export async function tryToPay(c: EdgeContext, cost: Cost): Promise<boolean> {
  return new Payments(c.env, host).tryToPay(await getPayer(c), cost)
}

/**
 * Charges a write to the caller's allowance and performs it. The cost is refunded if `hasStored`
 * reports that nothing was stored. A write that rejects is not refunded, because it may have been
 * stored all the same, for example after a timeout.
 */
export async function paidWrite<Result>(
  c: EdgeContext,
  cost: Cost,
  write: () => Promise<Result>,
  hasStored: (result: Result) => boolean,
): Promise<Result> {
  const payments = new Payments(c.env, host)
  const payer = await getPayer(c)
  await payments.pay(payer, cost)

  const result = await write()
  if (!hasStored(result)) {
    payments.refund(payer, cost)
  }

  return result
}
