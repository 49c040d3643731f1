// The `budget` service, which limits how much the deployment writes to storage. Before an object
// writes on behalf of a client, it calls `draw` to charge that client's account, the *payer*. The
// accounting is done by the ledger in protocol/core/edge/budget/machine.ts, and this class stores
// its state. The platform delays each response until earlier writes are durable, so no approved
// charge is lost in a restart.

import type { BudgetService, BudgetStatus } from '../../protocol/core/edge/budget/budget.ts'
import { BUDGET_SCALE_SETTING } from '../../protocol/core/edge/budget/limits.ts'
import {
  type Amount,
  type Cost,
  type Draw,
  Ledger,
  type LedgerState,
  type Refill,
} from '../../protocol/core/edge/budget/machine.ts'

const KEY = 'ledger'
/**
 * A status check performs a write if the last write is older than this interval, because that is
 * the only way to find out whether Cloudflare still accepts writes. Under `waypost serve`, writes
 * are free and a disk can fill up at any time, so every check writes.
 */
const WRITE_CHECK_MS = 10 * 60_000

interface Stored {
  readonly state: LedgerState
  readonly savedAtMs: number
}

export class StoredBudget implements BudgetService {
  readonly #kv: SyncKvStorage
  readonly #ledger: Ledger
  readonly #writeCheckMs: number
  #savedAtMs: number

  constructor(
    ctx: DurableObjectState,
    env: { readonly BUDGET_SCALE?: string; readonly SELF_HOSTED?: string },
  ) {
    this.#writeCheckMs = env.SELF_HOSTED ? 0 : WRITE_CHECK_MS
    this.#kv = ctx.storage.kv

    const stored = this.#kv.get<Stored>(KEY)
    this.#ledger = new Ledger(
      BUDGET_SCALE_SETTING.read('BUDGET_SCALE', env.BUDGET_SCALE),
      stored?.state,
    )
    this.#savedAtMs = stored?.savedAtMs ?? 0
  }

  /**
   * Charges a cost to the payer's budget. If there is enough left, it also grants an `advance`,
   * from which the caller can pay for later writes without asking again.
   */
  draw(payer: number, cost: Cost, advance: Amount): Draw {
    const draw = this.#ledger.draw(payer, cost, advance, Date.now())
    const isGranted = 'advance' in draw
    if (isGranted) {
      this.#save()
    }

    return draw
  }

  refillReserve(payer: number, refill: Refill): void {
    if (this.#ledger.refillReserve(payer, refill, Date.now())) {
      this.#save()
    }
  }

  release(bytes: number): void {
    this.#ledger.release(bytes)
    this.#save()
  }

  recordRestored(bytes: number): void {
    this.#ledger.recordRestored(bytes, Date.now())
    this.#save()
  }

  status(): BudgetStatus {
    const exhausted = this.#ledger.describeExhausted(Date.now())
    if (Date.now() - this.#savedAtMs >= this.#writeCheckMs) {
      this.#save()
    }

    return {
      exhausted,
      payerShare: this.#ledger.payerShare(Date.now()),
      today: this.#ledger.state.total,
      storedBytes: this.#ledger.storedBytes,
    }
  }

  #save(): void {
    // The time is reset first, so that it stays 0 if `put` throws. The next status check then
    // retries the write and reports the failure.
    this.#savedAtMs = 0
    this.#kv.put<Stored>(KEY, { state: this.#ledger.state, savedAtMs: Date.now() })
    this.#savedAtMs = Date.now()
  }
}
