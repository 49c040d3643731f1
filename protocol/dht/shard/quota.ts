// Enforces the storage quota of each owner of records in a DHT shard. A `Quota` lasts for one call.
// It collects that call's changes in memory, and `flush` writes them at the end, so a call with a
// thousand keys updates a single usage row.
//
// An *owner* is a peer id or stands for a client's network address.
//
// A peer can announce in one signed list that it provides the content of many keys. Each key gets a
// row, and all of them refer to the list's signed header, its *head*. A head is stored and charged
// once, so this class also counts the rows that refer to it.

import { isAddressTag } from '../address-tag.ts'
import { keyText } from '../key-space.ts'
import type { ShardConfig } from './config.ts'
import type { DeletedRow, HeadRow, ShardStore, ShardUsage } from './types.ts'

/**
 * IPNS records are charged to the client's address. A local edge sees no addresses, so there they
 * all have the same empty owner, whose quota is this many times that of a peer.
 */
export const SHARD_ANONYMOUS_SHARES = 16
/**
 * Per-row overhead that counts against the quota, covering keys, timestamps and the index entry.
 */
export const SHARD_ROW_BYTES = 160

/** An owner's usage, as it is stored and as this call has changed it. */
interface Account {
  readonly owner: Uint8Array
  readonly stored: ShardUsage
  usage: ShardUsage
}

/** How many provider rows refer to a head, as stored and as this call has changed it. */
interface HeadReferences {
  readonly head: HeadRow
  readonly stored: number
  current: number
}

export class Quota {
  readonly #store: ShardStore
  readonly #config: ShardConfig
  readonly #accounts = new Map<string, Account>()
  readonly #heads = new Map<string, HeadReferences>()
  #addedRows = 0

  constructor(store: ShardStore, config: ShardConfig) {
    this.#store = store
    this.#config = config
  }

  /** The change in the shard's number of rows, which is negative if rows were deleted. */
  get addedRows(): number {
    return this.#addedRows
  }

  canStore(owner: Uint8Array, records: number, bytes: number): boolean {
    // A write that takes no more space is allowed even if the owner is over its quota.
    if (records <= 0 && bytes <= 0) {
      return true
    }

    const { usage } = this.#getAccount(owner)

    // This owner is a client address rather than a peer, and only its number of records is limited.
    if (isAddressTag(owner)) {
      return usage.records + records <= this.#config.DHT_ADDRESS_RECORDS
    }

    const isAnonymous = owner.length === 0
    const shares = isAnonymous ? SHARD_ANONYMOUS_SHARES : 1

    return (
      usage.records + records <= this.#config.DHT_PEER_RECORDS * shares &&
      usage.bytes + bytes <= this.#config.DHT_PEER_BYTES * shares
    )
  }

  /** Adds to an owner's usage. The numbers are negative when rows are deleted. */
  addUsage(owner: Uint8Array, records: number, bytes: number): void {
    this.#addedRows += records
    this.#addToAccount(owner, records, bytes)
  }

  /** Gives back what a deleted row was charged for, including its reference to a head. */
  releaseRow({ owner, chargedBytes, head }: DeletedRow): void {
    this.addUsage(owner, -1, -chargedBytes)

    if (head !== undefined) {
      this.releaseHead(head, 1)
    }
  }

  hasHead(id: Uint8Array): boolean {
    return (this.#findReferences(id)?.current ?? 0) > 0
  }

  /** Adds references to a head. With the first, its size starts to count against its signer. */
  chargeHead(head: HeadRow, rows: number): void {
    const references = this.#findReferences(head.id) ?? { head, stored: 0, current: 0 }
    this.#heads.set(keyText(head.id), references)

    if (references.current === 0) {
      this.#addToAccount(head.peer, 0, chargedRecordBytes(head))
    }

    references.current += rows
  }

  /** Removes references to a head. With the last, its signer gets the space back. */
  releaseHead(id: Uint8Array, rows: number): void {
    const references = this.#findReferences(id)
    if (references === undefined) {
      return
    }

    references.current -= rows

    if (references.current === 0) {
      this.#addToAccount(references.head.peer, 0, -chargedRecordBytes(references.head))
    }
  }

  /** Writes the rows that have changed. */
  flush(): void {
    for (const { owner, stored, usage } of this.#accounts.values()) {
      if (usage.records !== stored.records || usage.bytes !== stored.bytes) {
        this.#store.setUsage(owner, usage)
      }
    }

    for (const { head, stored, current } of this.#heads.values()) {
      const isNewHead = stored === 0 && current > 0
      if (isNewHead) {
        this.#store.putHead(head, current)
      } else if (stored !== current) {
        this.#store.setHeadUses(head.id, current)
      }
    }
  }

  #getAccount(owner: Uint8Array): Account {
    const key = keyText(owner)
    const known = this.#accounts.get(key)
    if (known !== undefined) {
      return known
    }

    const usage = this.#store.usage(owner)
    const account = { owner, stored: usage, usage }
    this.#accounts.set(key, account)

    return account
  }

  #addToAccount(owner: Uint8Array, records: number, bytes: number): void {
    const account = this.#getAccount(owner)
    const { usage } = account
    account.usage = { records: usage.records + records, bytes: usage.bytes + bytes }
  }

  #findReferences(id: Uint8Array): HeadReferences | undefined {
    const key = keyText(id)
    const known = this.#heads.get(key)
    if (known !== undefined) {
      return known
    }

    const head = this.#store.head(id)
    if (head === undefined) {
      return undefined
    }

    const references = { head, stored: head.uses, current: head.uses }
    this.#heads.set(key, references)
    return references
  }
}

type Sized = { readonly length: number }

export function chargedRecordBytes({ bytes }: { readonly bytes: Sized }): number {
  return bytes.length + SHARD_ROW_BYTES
}

export function chargedProviderBytes({ path }: { readonly path: Sized }): number {
  return path.length + SHARD_ROW_BYTES
}
