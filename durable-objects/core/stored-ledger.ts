// One object of the `ledger` service, which stores a row for each of its accounts that has written
// something today. The platform delays each response until earlier writes are durable, so no charge
// is lost in a restart.

import {
  Account,
  type AccountState,
  accountName,
  type Cost,
  type Draw,
  type Refill,
  utcDayNumber,
} from '../../protocol/core/edge/allowance/account.ts'
import { readScale, type ScaleSettings } from '../../protocol/core/edge/allowance/limits.ts'
import { type PackedAccount, splitAccount } from '../../protocol/core/edge/allowance/payer.ts'
import type { LedgerService } from '../../protocol/core/edge/allowance/payments.ts'
import { deleteEverything } from './storage-events.ts'

const ACCOUNT_PREFIX = 'account/'

export class StoredLedger implements LedgerService {
  readonly #storage: DurableObjectStorage
  readonly #scale: number

  constructor(ctx: DurableObjectState, env: ScaleSettings) {
    this.#storage = ctx.storage
    this.#scale = readScale(env)
  }

  draw(payer: PackedAccount, cost: Cost, advance: Cost): Promise<Draw> {
    return this.#update(payer, (account) => account.draw(cost, advance, splitAccount(payer)))
  }

  drawForUpload(payer: PackedAccount, remaining: Cost, cost: Cost | undefined): Promise<Draw> {
    return this.#update(payer, (account) =>
      account.drawForUpload(remaining, cost, splitAccount(payer)),
    )
  }

  refillReserve(payer: PackedAccount, refill: Refill): Promise<void> {
    return this.#update(payer, (account) => account.refillReserve(refill))
  }

  async #update<Result>(payer: PackedAccount, change: (account: Account) => Result) {
    const { kv } = this.#storage
    const nowMs = Date.now()

    // A day's first call deletes the earlier rows, so all rows are of the same day. The platform
    // admits no other call while we wait for that.
    const [anyRow] = new Map(kv.list<AccountState>({ prefix: ACCOUNT_PREFIX, limit: 1 })).values()
    if (anyRow !== undefined && anyRow.day < utcDayNumber(nowMs)) {
      await deleteEverything(this.#storage)
    }

    const key = ACCOUNT_PREFIX + accountName(splitAccount(payer))
    const account = new Account(kv.get(key), this.#scale, nowMs)
    const stateBefore = account.state

    const result = change(account)
    if (account.state !== stateBefore) {
      kv.put(key, account.state)
    }

    return result
  }
}
