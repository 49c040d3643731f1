// What the messages of an agreement cost in storage (protocol/core/edge/budget/machine.ts). A proposal pays for its whole decision, so
// that votes are free and need no draw from the budget.

import { SIZES } from '../core/crypto/suite.ts'
import { KEPT_DAYS_MAX } from '../core/edge/budget/limits.ts'
import type { Cost } from '../core/edge/budget/machine.ts'
import type { Epoch } from './ledger.ts'
import type { Message } from './types.ts'

const cost = (rows: number, bytes: number): Cost => ({ rows, bytes, keptDays: KEPT_DAYS_MAX })

/** The edge's key, the founding, and an entry in the list of backups. */
export const NEW_AGREEMENT_COST = cost(8, 24_576)
/** The proposal, its offers and lock, the decision, the entry with its index, the head, a ban, and the deletions among these. */
const DECISION_ROWS = 16

/** Returns undefined for a message that writes nothing of its own. `length` is the size of its frame. */
export function costOfMessage(message: Message, length: number, epoch: Epoch): Cost | undefined {
  // A value is stored in the decision and in its entry.
  if (message.kind === 'proposal')
    return cost(DECISION_ROWS, 2 * length + epoch.signaturesFor('commit') * SIZES.signature)
  if (message.kind === 'certificate' && message.phase === 'commit') return cost(DECISION_ROWS, 2 * length)
  // In a large agreement, a member's status can make the edge store another offer.
  return message.kind === 'status' && epoch.isLarge ? cost(1, 0) : undefined
}

export const costOfFounding = (length: number) => cost(1, length)
