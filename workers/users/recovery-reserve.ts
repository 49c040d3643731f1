// Helps a user to recover after a device was stolen. The thief may have used up the user's storage
// budget, or got the identity banned, and either would keep the user from locking the thief out.

import { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Refill } from '../../protocol/core/edge/budget/machine.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { getUserPayer } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getDirectoryShard } from './directory.ts'

/**
 * Refills the *reserve*, the part of the user's storage budget that is kept for recovery, and calls
 * the features' `pardon` to lift an automatic ban.
 */
export async function refillReserveAndUnban(
  c: EdgeContext,
  userId: string,
  refill: Refill,
): Promise<void> {
  const budget = new Budget(c.env, c.get('network'), Date.now)
  const payer = await getUserPayer(c, userId)
  await budget.refillReserve(payer, refill)

  const entry = await getDirectoryShard(c, userId).entry(userId)
  if (entry !== undefined) {
    await Promise.all(c.get('features').map(({ pardon }) => pardon?.(c, parsePeerId(entry.id))))
  }
}
