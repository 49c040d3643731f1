// Estimates what an agreement's messages cost to store, so that the edge can charge them to its
// storage budget (see protocol/core/edge/budget/machine.ts). An agreement is a log of decisions on
// which a room's members vote. A proposal is charged for its whole decision up front, so the votes
// that follow never have to draw on the budget.

import { SIZES } from '../core/crypto/suite.ts'
import { ASSUMED_LIFETIME_DAYS } from '../core/edge/budget/limits.ts'
import type { Cost } from '../core/edge/budget/machine.ts'
import type { Epoch } from './epoch.ts'
import type { Message } from './types.ts'

const longTermCost = ({ rows, bytes }: Pick<Cost, 'rows' | 'bytes'>): Cost => ({
  rows,
  bytes,
  retentionDays: ASSUMED_LIFETIME_DAYS,
})

/**
 * The cost of creating an agreement, which covers the edge's key, the founding record and an entry
 * in the backup catalog.
 */
export const NEW_AGREEMENT_COST = longTermCost({ rows: 8, bytes: 24_576 })
/**
 * Rows budgeted per decision. They cover writing and deleting both the proposal and its *offer*,
 * the signed message that puts it to the vote. They also cover the decision, the entry and index of
 * the key that it sets, the current decision number and a possible ban.
 */
const DECISION_ROWS = 16

/**
 * Returns the cost of a message, or undefined if it causes no extra writes. `length` is the size of
 * its frame in bytes. `epoch` describes the current members and their quorum.
 */
export function costOfMessage(message: Message, length: number, epoch: Epoch): Cost | undefined {
  // The size counts twice, because the value is stored both in the decision and in the entry for
  // its key.
  if (message.kind === 'proposal') {
    const votesBytes = epoch.quorum * SIZES.signature
    return longTermCost({ rows: DECISION_ROWS, bytes: 2 * length + votesBytes })
  }

  // The signed votes of a decision that was made without the edge, which a member now uploads.
  if (message.kind === 'certificate' && message.phase === 'commit') {
    return longTermCost({ rows: DECISION_ROWS, bytes: 2 * length })
  }

  return undefined
}

export const costOfFounding = (length: number) => longTermCost({ rows: 1, bytes: length })
