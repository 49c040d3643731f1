// The records that a node of the mesh, the peer-to-peer half of the DHT, stores on behalf of other
// nodes. A key can have one record, and several provider entries, each of which names a peer that
// has the content. An *item* is either of these. When the store is full, it evicts the keys that
// are farthest from this node's id.

import { toBase64url } from '../../core/base/encoding.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { MIB } from '../../core/base/units.ts'
import { compareDistance } from '../key-space.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { compareVersions } from '../records/precedence.ts'
import type { Key } from '../types.ts'
import { MESH_PROVIDERS_MAX } from './limits.ts'
import type { ItemKind, NodeId, VerifiedItem } from './types.ts'

/**
 * How much a node stores for others, sized for a browser tab. Beyond either limit, the keys
 * farthest from the node are evicted.
 */
export const MESH_HELD_RECORDS_MAX = 1_024
export const MESH_HELD_BYTES_MAX = 8 * MIB

/**
 * The items under one key. In `items`, each provider is stored under its PeerId, and the record is
 * stored under RECORD_ID.
 */
interface KeySlot {
  readonly key: Key
  readonly items: Map<string, VerifiedItem>
}

/** A provider's id is much longer, so the record cannot collide with one. */
const RECORD_ID = 'record'

export class RecordStore {
  readonly #self: NodeId
  readonly #selection: ProviderSelection
  readonly #slots = new Map<string, KeySlot>()
  /** Counts all items, including provider entries. */
  #records = 0
  #bytes = 0

  constructor(self: NodeId, random: Random) {
    this.#selection = new ProviderSelection(random)
    this.#self = self
  }

  /** Number of stored records and provider entries. */
  get records(): number {
    return this.#records
  }

  /** Their total size. */
  get bytes(): number {
    return this.#bytes
  }

  /**
   * Stores a copy of the item. Returns false if the item has expired or is too large, if a newer
   * version is stored, or if the store is full of keys that are closer to this node.
   */
  put(itemKind: ItemKind, key: Key, item: VerifiedItem, nowMs: number): boolean {
    if (item.expiresAtMs <= nowMs || item.bytes.length > MESH_HELD_BYTES_MAX) {
      return false
    }

    const slotId = toBase64url(key)
    const slot: KeySlot = this.#slots.get(slotId) ?? { key: key.slice(), items: new Map() }

    // `peer` is set in every provider entry. Its type allows undefined because records have none.
    const itemId = itemKind === 'record' ? RECORD_ID : toBase64url(item.peer ?? item.digest)

    const known = slot.items.get(itemId)
    if (known !== undefined && known.expiresAtMs > nowMs && outranks(known, item, itemKind)) {
      return false
    }

    const isNewProvider = known === undefined && itemId !== RECORD_ID
    if (isNewProvider) {
      this.#makeRoomForProvider(slot, nowMs)
    }

    this.#storeCopy(slot, itemId, item)
    this.#slots.set(slotId, slot)

    if (this.#isOverLimit) {
      this.#evict(nowMs)
    }

    // The eviction may have removed the very key that was just added.
    return this.#slots.has(slotId)
  }

  record(key: Key, nowMs: number): VerifiedItem | undefined {
    const record = this.#slots.get(toBase64url(key))?.items.get(RECORD_ID)
    return record !== undefined && record.expiresAtMs > nowMs ? record : undefined
  }

  providers(key: Key, nowMs: number): VerifiedItem[] {
    const items = [...(this.#slots.get(toBase64url(key))?.items ?? [])]
    return items
      .filter(([itemId, item]) => itemId !== RECORD_ID && item.expiresAtMs > nowMs)
      .map(([, item]) => item)
  }

  #makeRoomForProvider(slot: KeySlot, nowMs: number): void {
    const providers = new Map([...slot.items].filter(([itemId]) => itemId !== RECORD_ID))
    if (providers.size >= MESH_PROVIDERS_MAX) {
      this.#remove(slot, this.#selection.chooseEviction(providers, nowMs))
    }
  }

  get #isOverLimit(): boolean {
    return this.#records > MESH_HELD_RECORDS_MAX || this.#bytes > MESH_HELD_BYTES_MAX
  }

  /** Deletes all expired items, and then the farthest keys until the store is within its limits. */
  #evict(nowMs: number): void {
    for (const slot of this.#slots.values()) {
      for (const [itemId, { expiresAtMs }] of slot.items) {
        if (expiresAtMs <= nowMs) {
          this.#remove(slot, itemId)
        }
      }
    }

    while (this.#isOverLimit) {
      const farthest = [...this.#slots.values()].reduce((a, b) =>
        compareDistance(a.key, b.key, this.#self) < 0 ? b : a,
      )
      for (const itemId of farthest.items.keys()) {
        this.#remove(farthest, itemId)
      }
    }
  }

  /** Adds or replaces an item, and updates the totals. */
  #storeCopy({ items }: KeySlot, itemId: string, item: VerifiedItem): void {
    const replaced = items.get(itemId)
    if (replaced === undefined) {
      this.#records++
    } else {
      this.#bytes -= replaced.bytes.length
    }

    this.#bytes += item.bytes.length
    items.set(itemId, { ...item, bytes: item.bytes.slice() })
  }

  #remove({ key, items }: KeySlot, itemId: string): void {
    this.#records--
    this.#bytes -= items.get(itemId)?.bytes.length ?? 0
    items.delete(itemId)

    if (items.size === 0) {
      this.#slots.delete(toBase64url(key))
    }
  }
}

/** Records are compared by version. Of one provider's entries, the longer-lived one wins. */
function outranks(item: VerifiedItem, other: VerifiedItem, itemKind: ItemKind): boolean {
  return itemKind === 'record'
    ? compareVersions(item, other) > 0
    : item.expiresAtMs > other.expiresAtMs
}
