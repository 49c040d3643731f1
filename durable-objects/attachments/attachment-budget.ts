// Hosts the ledger of protocol/attachments/budget.ts. It remembers what each attachment was
// charged, so that a repeated call neither charges nor credits it twice.

import {
  ATTACHMENT_BUDGET_SCALE,
  charge,
  NO_UPLOADS,
  type UploadTotals,
} from '../../protocol/attachments/budget.ts'
import type { AttachmentBudgetService } from '../../protocol/attachments/service.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import { markStored } from '../core/storage-events.ts'

const TOTALS = 'totals'

const chargeKey = (attachment: string) => `charged/${attachment}`

export class AttachmentBudget implements AttachmentBudgetService {
  readonly #storage: DurableObjectStorage
  readonly #scale: number

  constructor(ctx: DurableObjectState, env: { readonly ATTACHMENT_BUDGET_SCALE?: string }) {
    this.#storage = ctx.storage
    this.#scale = ATTACHMENT_BUDGET_SCALE.read(
      'ATTACHMENT_BUDGET_SCALE',
      env.ATTACHMENT_BUDGET_SCALE,
    )
  }

  reserve(attachment: string, payer: Payer, cost: Amount): string | undefined {
    const { kv } = this.#storage
    const chargedBytes = kv.get<number>(chargeKey(attachment)) ?? 0
    if (chargedBytes === cost.bytes) {
      return undefined
    }

    const result = charge(
      this.#without(chargedBytes),
      { payer, cost, nowMs: Date.now() },
      this.#scale,
    )
    if (result.kind === 'refused') {
      return result.problem
    }

    kv.put(TOTALS, result.totals)
    kv.put(chargeKey(attachment), cost.bytes)
    markStored(this.#storage)
    return undefined
  }

  release(attachment: string): void {
    const { kv } = this.#storage
    const chargedBytes = kv.get<number>(chargeKey(attachment))
    if (chargedBytes !== undefined) {
      kv.put(TOTALS, this.#without(chargedBytes))
      kv.delete(chargeKey(attachment))
    }
  }

  storedBytes(): number {
    return this.#totals.storedBytes
  }

  get #totals(): UploadTotals {
    return this.#storage.kv.get<UploadTotals>(TOTALS) ?? NO_UPLOADS
  }

  #without(bytes: number): UploadTotals {
    const totals = this.#totals
    return { ...totals, storedBytes: totals.storedBytes - bytes }
  }
}
