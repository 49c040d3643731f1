// A mailbox's owner uploads two things: the rules for who may write to it, and *prekeys*, the
// public keys with which senders start sessions. This file stores both, and charges them to a
// *payer* (an address or a user).
//
// Uploading the same thing again is free and changes nothing. So an owner can still connect and
// read its mail when its budget is used up.

import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import { isAccount, type Payer } from '../../protocol/core/edge/budget/payer.ts'
import { ownerCost, publicationCost } from '../../protocol/mail/cost.ts'
import { splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import type { AccessRules } from '../../protocol/mail/mailbox/owner-store.ts'
import type { PrekeyDispenser } from '../../protocol/mail/mailbox/prekey-dispenser.ts'
import type { SqliteOwnerStore } from './sqlite-owner-store.ts'

/** New prekeys replace old ones, so their space is charged only once. This key has the total. */
const PAID_PREKEY_BYTES_KEY = 'paidPrekeyBytes'

export class OwnerUploads {
  readonly #store: SqliteOwnerStore
  readonly #prekeys: PrekeyDispenser
  readonly #kv: SyncKvStorage
  readonly #budget: Budget

  constructor(
    store: SqliteOwnerStore,
    prekeys: PrekeyDispenser,
    kv: SyncKvStorage,
    budget: Budget,
  ) {
    this.#store = store
    this.#prekeys = prekeys
    this.#kv = kv
    this.#budget = budget
  }

  /** Stores a batch of prekeys, whose signature the Worker has verified. */
  async publish(publication: Uint8Array, payer: Payer): Promise<void> {
    const parts = splitPublication(publication)
    if (parts === undefined) {
      throw new TypeError('the publication of prekeys is malformed')
    }

    const isAlreadyStored = this.#prekeys.isNewest(parts)
    if (isAlreadyStored) {
      return
    }

    const paidBytes = this.#kv.get<number>(PAID_PREKEY_BYTES_KEY) ?? 0
    const cost = publicationCost(publication.length, paidBytes)
    await this.#budget.pay(payer, cost)

    // Without an account, nothing has been charged.
    if (isAccount(payer) && cost.bytes > 0) {
      this.#kv.put(PAID_PREKEY_BYTES_KEY, paidBytes + cost.bytes)
    }

    this.#prekeys.publish(parts)
  }

  async setAccess(rules: AccessRules, payer: Payer): Promise<void> {
    if (areSameRules(rules, this.#store.access())) {
      return
    }

    const rowsWritten = 1
    await this.#budget.pay(payer, ownerCost(rowsWritten))
    this.#store.setAccess(rules)
  }
}

function areSameRules(one: AccessRules, other: AccessRules): boolean {
  // `join` lists every byte of every key, and all keys have the same length.
  return one.strangers === other.strangers && one.keys.join() === other.keys.join()
}
