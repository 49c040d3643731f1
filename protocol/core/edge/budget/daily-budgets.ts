// Computes how much may be written today: by the whole deployment, and by each *payer*, which is an
// IP address or a user who has logged in. These budgets start at the amounts in limits.ts,
// multiplied by the operator's `scale`, and shrink for two reasons:
//
// - Full storage must not block all writes for months. As storage fills up, all byte budgets
//   therefore shrink to a sustainable rate.
// - A few payers must not use up the day for everyone. As the deployment's budget runs out, each
//   payer's budget therefore shrinks, which stops the heavy ones and leaves the rest to light ones.

import { type Amount, times } from './amount.ts'
import {
  ASSUMED_LIFETIME_DAYS,
  DEPLOYMENT_BUDGET,
  PAYER_BUDGET,
  PAYER_SHARE_MIN,
  RATIONED_BYTES,
  SHRINK_THRESHOLD,
  STORED_BYTES_MAX,
} from './limits.ts'

export class DailyBudgets {
  /** Multiplies all byte budgets. It falls below 1 when storage is nearly full. */
  readonly storageFactor: number
  /** What all payers together may write today. */
  readonly deployment: Amount
  /** What one payer may write today, as long as the deployment's budget is plentiful. */
  readonly fullPayerBudget: Amount
  readonly #scale: number

  /** `earlierBytes` is what is still in storage from earlier days. */
  constructor(scale: number, earlierBytes: number) {
    this.#scale = scale
    this.storageFactor = computeStorageFactor(earlierBytes / scale)
    this.deployment = this.#fitToStorage(times(DEPLOYMENT_BUDGET, scale))
    this.fullPayerBudget = this.#fitToStorage(times(PAYER_BUDGET, scale))
  }

  /** Returns what one payer may write today, once all payers together have written `total`. */
  payerBudget(total: Amount): Amount {
    const scarcity = this.#scarcityFactors(total)
    const { rows, bytes } = this.fullPayerBudget
    return { rows: rows * scarcity.rows, bytes: bytes * scarcity.bytes }
  }

  /** Returns the fraction of its usual rows or bytes that a payer gets, whichever is smaller. */
  payerShare(total: Amount): number {
    const scarcity = this.#scarcityFactors(total)
    return Math.min(scarcity.rows, this.storageFactor * scarcity.bytes)
  }

  #fitToStorage({ rows, bytes }: Amount): Amount {
    return { rows, bytes: bytes * this.storageFactor }
  }

  #scarcityFactors(total: Amount): { rows: number; bytes: number } {
    return {
      rows: this.#scarcityFactor(total.rows / this.deployment.rows),
      bytes: this.#scarcityFactor(total.bytes / this.deployment.bytes),
    }
  }

  /** Returns how much of its budget a payer gets when this much of the deployment's is used. */
  #scarcityFactor(usedFraction: number): number {
    // `headroom` is 1 until `SHRINK_THRESHOLD` is reached, and then falls to 0.
    const unusedFraction = Math.max(0, 1 - usedFraction)
    const headroom = Math.min(1, unusedFraction / (1 - SHRINK_THRESHOLD))

    // Every payer keeps a small fixed amount. The budget that this factor multiplies has already
    // been scaled up, so we divide by the scale to cancel that.
    const factorMin = PAYER_SHARE_MIN / Math.max(1, this.#scale)

    // The square makes budgets fall quickly at first, so that more is left for light payers.
    return Math.max(headroom ** 2, factorMin)
  }
}

/**
 * Returns the fraction of the usual daily bytes that storage can take today.
 *
 * The last `RATIONED_BYTES` of storage are set aside and handed out in equal daily *rations*. Today
 * may use one ration, plus whatever is free in the rest of storage. For example, once that rest is
 * full, only the ration of 5.5 MB is left of the usual 400 MB, which is a factor of 0.014.
 * All amounts here are those of a deployment with a scale of 1.
 */
function computeStorageFactor(earlierBytes: number): number {
  // The rations must last for today, and until the data that is stored today has expired.
  const rationBytes = RATIONED_BYTES / (ASSUMED_LIFETIME_DAYS + 1)
  const freeBytes = Math.max(0, STORED_BYTES_MAX - RATIONED_BYTES - earlierBytes)

  return Math.min(1, (freeBytes + rationBytes) / DEPLOYMENT_BUDGET.bytes)
}
