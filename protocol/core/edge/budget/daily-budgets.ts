// Computes how much may be written today: by the whole network, and by each *payer*, which is an
// IP address or a user who has logged in. These budgets start at the amounts in limits.ts,
// multiplied by the operator's `Scales`, and shrink for two reasons:
//
// - Full storage must not block all writes for months. As storage fills up, all byte budgets
//   therefore shrink to a sustainable rate.
// - A few payers must not use up the day for everyone. As the network's budget runs out, each
//   payer's budget therefore shrinks, which stops the heavy ones and leaves the rest to light ones.
//
// Each reason gives a *factor* of at most 1. The storage factor applies only to bytes:
//
//   network's budget = NETWORK_BUDGET × network's scale × storage factor
//   payer's budget   = PAYER_BUDGET   × payer's scale   × storage factor × payer factor

import { type Amount, times } from './amount.ts'
import {
  ASSUMED_LIFETIME_DAYS,
  NETWORK_BUDGET,
  PAYER_BUDGET,
  PAYER_SHARE_MIN,
  RATIONED_BYTES,
  type Scales,
  SHRINK_THRESHOLD,
  STORED_BYTES_MAX,
} from './limits.ts'

export class DailyBudgets {
  /** Multiplies all byte budgets. It falls below 1 when storage is nearly full. */
  readonly storageFactor: number
  /** What all payers together may write today. */
  readonly network: Amount
  /** What one payer may write today, as long as the network's budget is plentiful. */
  readonly fullPayerBudget: Amount
  readonly #payerFactorMin: number

  /** `earlierBytes` is what is still in storage from earlier days. */
  constructor(scales: Scales, earlierBytes: number) {
    this.storageFactor = computeStorageFactor(earlierBytes / scales.network)
    this.network = this.#fitToStorage(times(NETWORK_BUDGET, scales.network))
    this.fullPayerBudget = this.#fitToStorage(times(PAYER_BUDGET, scales.payer))

    // Every payer keeps a small amount that does not grow with its budget, so we cancel a scale
    // above 1. Dividing by a smaller scale could raise the factor above 1.
    this.#payerFactorMin = PAYER_SHARE_MIN / Math.max(1, scales.payer)
  }

  /** Returns what one payer may write today, once all payers together have written `total`. */
  payerBudget(total: Amount): Amount {
    const { rowsFactor, bytesFactor } = this.#payerFactors(total)
    const { rows, bytes } = this.fullPayerBudget
    return { rows: rows * rowsFactor, bytes: bytes * bytesFactor }
  }

  /** Returns the fraction of its usual rows or bytes that a payer gets, whichever is smaller. */
  payerShare(total: Amount): number {
    const { rowsFactor, bytesFactor } = this.#payerFactors(total)
    return Math.min(rowsFactor, this.storageFactor * bytesFactor)
  }

  #fitToStorage({ rows, bytes }: Amount): Amount {
    return { rows, bytes: bytes * this.storageFactor }
  }

  #payerFactors(total: Amount): { rowsFactor: number; bytesFactor: number } {
    return {
      rowsFactor: this.#payerFactor(total.rows / this.network.rows),
      bytesFactor: this.#payerFactor(total.bytes / this.network.bytes),
    }
  }

  /** Returns how much of its budget a payer gets when this much of the network's is used. */
  #payerFactor(usedFraction: number): number {
    // `headroom` is 1 until `SHRINK_THRESHOLD` is reached, and then falls to 0.
    const unusedFraction = Math.max(0, 1 - usedFraction)
    const headroom = Math.min(1, unusedFraction / (1 - SHRINK_THRESHOLD))

    // The square makes budgets fall quickly at first, so that more is left for light payers.
    return Math.max(headroom ** 2, this.#payerFactorMin)
  }
}

/**
 * Returns the fraction of the usual daily bytes that storage can take today.
 *
 * The last `RATIONED_BYTES` of storage are set aside and handed out in equal daily *rations*. Today
 * may use one ration, plus whatever is free in the rest of storage. For example, once that rest is
 * full, only the ration of 5.5 MB is left of the usual 400 MB, which is a factor of 0.014.
 * All amounts here are those of a network with a scale of 1.
 */
function computeStorageFactor(earlierBytes: number): number {
  // The rations must last for today, and until the data that is stored today has expired.
  const rationBytes = RATIONED_BYTES / (ASSUMED_LIFETIME_DAYS + 1)
  const freeBytes = Math.max(0, STORED_BYTES_MAX - RATIONED_BYTES - earlierBytes)

  return Math.min(1, (freeBytes + rationBytes) / NETWORK_BUDGET.bytes)
}
