// Charges a sender for the envelopes that it stores in a mailbox, and for the push notification
// that they may cause. A *put* is a request to store one envelope.

import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { envelopeCost } from '../../protocol/mail/cost.ts'
import type { BatchOutcome, Put } from '../../protocol/mail/mailbox/types.ts'
import type { MailRefusal } from '../../protocol/mail/put-request.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import type { EnvelopeQueue, StoringResult } from './envelope-queue.ts'
import type { Pusher } from './push.ts'

interface PaidPutsParts {
  readonly queue: EnvelopeQueue
  readonly budget: Budget
  readonly pusher: Pusher
  readonly reporter: MetricsReporter
  isOwnerOffline(): boolean
}

export class PaidPuts {
  readonly #parts: PaidPutsParts

  constructor(parts: PaidPutsParts) {
    this.#parts = parts
  }

  /**
   * Charges the budget for as many puts as it covers, stores them, and refunds those that stored
   * nothing new. The result confirms only the leading puts that were stored, and the sender repeats
   * the rest.
   */
  async payAndStore(puts: readonly Put[], payer: Payer): Promise<BatchOutcome> {
    const { queue, budget, pusher, reporter, isOwnerOffline } = this.#parts
    const pushRows = isOwnerOffline() ? pusher.rowsPerPush : 0
    const costOf = (put: Put) =>
      envelopeCost(put.envelope.length, put.ttlMs, notifiesOwner(put) ? pushRows : 0)
    const paidCount = await budget.payInOrder(payer, puts.map(costOf))
    const paidPuts = puts.slice(0, paidCount)

    const result = queue.storeUntilRefused(paidPuts)
    const { newPuts } = result

    // A put has stored nothing if it was a duplicate, was refused, or came after a refusal.
    const wastedPuts = paidPuts.filter((put) => !newPuts.includes(put))
    for (const put of wastedPuts) {
      budget.refund(payer, costOf(put))
    }

    // Wasted puts change the metrics too. They were refunded, so their report is not prepaid.
    if (wastedPuts.length > 0) {
      reporter.scheduleReport(payer)
    }

    if (newPuts.some(notifiesOwner) && isOwnerOffline()) {
      pusher.notify()
    }

    return toBatchOutcome(result)
  }

  /** Counts a put that never reaches `payAndStore`, because its sender may not write here. */
  countRefusal(reason: MailRefusal, payer: Payer): void {
    this.#parts.queue.countRefusal(reason)
    this.#parts.reporter.scheduleReport(payer)
  }
}

function toBatchOutcome({ stored, refusal, storeError }: StoringResult): BatchOutcome {
  // After a partial success, the sender learns of the refusal when it repeats the rest.
  if (refusal === undefined || stored.length > 0) {
    return { ok: true, stored }
  }

  // The Worker turns an exhausted Cloudflare quota into an error that says so.
  if (findQuotaProblem(storeError) !== undefined) {
    throw storeError
  }

  return refusal
}

/** Messages of low priority, such as receipts, cause no push notification. */
const notifiesOwner = ({ priority }: Put) => priority !== 'low'
