// The `budget` service, which hosts the deployment's ledger (protocol/core/edge/budget/machine.ts). The platform holds back an answer until
// the write before it is on disk, so a restart or hibernation never forgets a grant.

import type { BudgetService, BudgetStatus } from '../../protocol/core/edge/budget/budget.ts'
import { BUDGET_SCALE } from '../../protocol/core/edge/budget/limits.ts'
import {
  type Amount,
  type Cost,
  type Draw,
  Ledger,
  type LedgerState,
} from '../../protocol/core/edge/budget/machine.ts'

const KEY = 'ledger'
/** Only a write shows whether Cloudflare still accepts writes, so a status check makes one if the last is older than this. */
const WRITE_CHECK_MS = 10 * 60_000

interface Stored {
  readonly state: LedgerState
  readonly savedAtMs: number
}

export class BudgetKeeper implements BudgetService {
  readonly #kv: SyncKvStorage
  readonly #ledger: Ledger
  #savedAtMs: number

  constructor(ctx: DurableObjectState, env: { readonly BUDGET_SCALE?: string }) {
    this.#kv = ctx.storage.kv
    const stored = this.#kv.get<Stored>(KEY)
    this.#ledger = new Ledger(BUDGET_SCALE.read('BUDGET_SCALE', env.BUDGET_SCALE), stored?.state)
    this.#savedAtMs = stored?.savedAtMs ?? 0
  }

  draw(payer: number, cost: Cost, advance: Amount): Draw {
    const draw = this.#ledger.draw(payer, cost, advance, Date.now())
    if ('advance' in draw) this.#save()
    return draw
  }

  release(bytes: number): void {
    this.#ledger.release(bytes)
    this.#save()
  }

  status(): BudgetStatus {
    const exhausted = this.#ledger.exhausted(Date.now())
    if (Date.now() - this.#savedAtMs >= WRITE_CHECK_MS) this.#save()
    return { exhausted, today: this.#ledger.state.total, storedBytes: this.#ledger.storedBytes }
  }

  #save(): void {
    // If the write fails, the next status check repeats it and reports the failure.
    this.#savedAtMs = 0
    this.#kv.put<Stored>(KEY, { state: this.#ledger.state, savedAtMs: Date.now() })
    this.#savedAtMs = Date.now()
  }
}
