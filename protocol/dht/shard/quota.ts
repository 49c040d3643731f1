// Enforces the storage quota of each owner of records in a DHT shard. A `Quota` lasts for one call.
// It collects that call's changes in memory, and `flush` writes them at the end, so a call with a
// thousand keys updates a single usage row.
//
// The owner who is charged for a record is one of:
// - a peer, identified by its id;
// - a client's IP address, for announcements and IPNS records, because anyone can generate new key
//   pairs for free. Shards never see the address, but only its tag;
// - the anonymous owner (empty bytes). It stands in for all addresses on a local edge, which sees
//   none.
//
// The head of a provider list is stored and charged once, so this class also counts the rows that
// refer to it.

import { toMapKey } from '../../core/base/formats/encoding.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { REGIONS, type Region } from '../../core/edge/regions.ts'
import type { ShardConfig } from './config.ts'
import type {
  DeletedRow,
  HeadRow,
  ProviderRow,
  RecordRow,
  ShardStore,
  ShardUsage,
} from './types.ts'

export const ANONYMOUS_OWNER: Uint8Array = NO_BYTES
/** The anonymous owner's quota is this many times that of a peer. */
export const SHARD_ANONYMOUS_SHARES = 16
/**
 * Per-row overhead that counts against the quota, covering keys, timestamps and the index entry.
 */
export const SHARD_ROW_BYTES = 160

/** An owner's usage, as it is stored and as this call has changed it. */
interface Account {
  readonly owner: Uint8Array
  readonly stored: ShardUsage
  current: ShardUsage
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

  /** Returns true if the owner's usage may grow by this much. */
  canGrow(owner: Uint8Array, { records, bytes }: ShardUsage): boolean {
    // A write that takes no more space is allowed even if the owner is over its quota.
    if (records <= 0 && bytes <= 0) {
      return true
    }

    const usage = this.#getAccount(owner).current

    // For a client's address, only the number of records is limited.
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

  chargeRecord(row: RecordRow): void {
    this.#chargeRow(row.owner, chargedRecordBytes(row))
  }

  refundRecord(row: RecordRow): void {
    this.refundRow({ owner: row.owner, chargedBytes: chargedRecordBytes(row) })
  }

  /** The row's reference to its head is added separately, by `addHeadReferences`. */
  chargeProvider(row: ProviderRow): void {
    this.#chargeRow(row.peer, chargedProviderBytes(row))
  }

  refundProvider(row: ProviderRow): void {
    this.refundRow({ owner: row.peer, chargedBytes: chargedProviderBytes(row), head: row.head })
  }

  /** Gives back what a deleted row was charged for, including its reference to a head. */
  refundRow({ owner, chargedBytes, head }: DeletedRow): void {
    this.#addedRows--
    this.#addToAccount(owner, { records: -1, bytes: -chargedBytes })

    if (head !== undefined) {
      this.#removeHeadReference(head)
    }
  }

  hasHead(id: Uint8Array): boolean {
    return (this.#findReferences(id)?.current ?? 0) > 0
  }

  /**
   * Adds references to a head. With the first, its signer is charged for its bytes. A head does not
   * count as a record.
   */
  addHeadReferences(head: HeadRow, rows: number): void {
    const references = this.#findReferences(head.id) ?? { head, stored: 0, current: 0 }
    this.#heads.set(toMapKey(head.id), references)

    if (references.current === 0) {
      this.#addToAccount(head.peer, { records: 0, bytes: chargedRecordBytes(head) })
    }

    references.current += rows
  }

  /** Writes what has changed. The store deletes a head whose references have dropped to 0. */
  flush(): void {
    for (const { owner, stored, current } of this.#accounts.values()) {
      if (current.records !== stored.records || current.bytes !== stored.bytes) {
        this.#store.setUsage(owner, current)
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

  #chargeRow(owner: Uint8Array, bytes: number): void {
    this.#addedRows++
    this.#addToAccount(owner, { records: 1, bytes })
  }

  /** With the last reference to a head, its signer gets the space back. */
  #removeHeadReference(id: Uint8Array): void {
    const references = this.#findReferences(id)
    if (references === undefined) {
      return
    }

    references.current--

    if (references.current === 0) {
      const { head } = references
      this.#addToAccount(head.peer, { records: 0, bytes: -chargedRecordBytes(head) })
    }
  }

  #getAccount(owner: Uint8Array): Account {
    const key = toMapKey(owner)
    const known = this.#accounts.get(key)
    if (known !== undefined) {
      return known
    }

    const usage = this.#store.usage(owner)
    const account = { owner, stored: usage, current: usage }
    this.#accounts.set(key, account)

    return account
  }

  #addToAccount(owner: Uint8Array, { records, bytes }: ShardUsage): void {
    const account = this.#getAccount(owner)
    const { current } = account
    account.current = { records: current.records + records, bytes: current.bytes + bytes }
  }

  #findReferences(id: Uint8Array): HeadReferences | undefined {
    const key = toMapKey(id)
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

// ---- address tags -------------------------------------------------------------------------------

const HASH_BYTES = 12

/** A tag is a keyed hash of the address, followed by one byte for its region. */
export function createAddressTag(addressHash: Uint8Array, region: Region | ''): Uint8Array {
  // Regions are numbered from 1, and 0 means that the region is unknown.
  const regionNumber = region === '' ? 0 : REGIONS.indexOf(region) + 1
  return Uint8Array.of(...addressHash.subarray(0, HASH_BYTES), regionNumber)
}

/** The owner of a quota is either an address tag or a peer id, which is longer. */
export function isAddressTag(owner: Uint8Array): boolean {
  return owner.length === HASH_BYTES + 1
}

/** Returns '' if the edge did not know the region. */
export function regionOfAddressTag(tag: Uint8Array): Region | '' {
  const regionNumber = tag[HASH_BYTES] ?? 0
  return REGIONS[regionNumber - 1] ?? ''
}
