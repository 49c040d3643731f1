// The items that a node stores on behalf of other nodes. A key can have one record, and several
// provider entries. When the store is full, it evicts the keys that are farthest from this node's
// id.

import { toBase64url } from '../../core/base/formats/encoding.ts'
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

/** The items under one key. */
interface KeySlot {
  readonly key: Key
  record: VerifiedItem | undefined
  /** The provider entries, by the provider's PeerId. */
  readonly providers: Map<string, VerifiedItem>
}

export class RecordStore {
  readonly #self: NodeId
  readonly #selection: ProviderSelection
  readonly #slots = new Map<string, KeySlot>()
  #itemCount = 0
  #bytes = 0

  constructor(self: NodeId, random: Random) {
    this.#selection = new ProviderSelection(random)
    this.#self = self
  }

  /** Number of stored records and provider entries. */
  get itemCount(): number {
    return this.#itemCount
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
    const slot = this.#slots.get(slotId) ?? createSlot(key)
    const isAccepted =
      itemKind === 'record'
        ? this.#putRecord(slot, item, nowMs)
        : this.#putProvider(slot, item, nowMs)
    if (!isAccepted) {
      return false
    }

    this.#slots.set(slotId, slot)

    if (this.#isOverLimit) {
      this.#evict(nowMs)
    }

    // The eviction may have removed the very key that was just added.
    return this.#slots.has(slotId)
  }

  record(key: Key, nowMs: number): VerifiedItem | undefined {
    const record = this.#slots.get(toBase64url(key))?.record
    return record !== undefined && record.expiresAtMs > nowMs ? record : undefined
  }

  providers(key: Key, nowMs: number): VerifiedItem[] {
    const entries = this.#slots.get(toBase64url(key))?.providers.values() ?? []
    return [...entries].filter(({ expiresAtMs }) => expiresAtMs > nowMs)
  }

  /** Returns false if a newer version is stored and has not expired. */
  #putRecord(slot: KeySlot, record: VerifiedItem, nowMs: number): boolean {
    const known = slot.record
    if (known !== undefined && known.expiresAtMs > nowMs && compareVersions(known, record) > 0) {
      return false
    }

    this.#removeRecord(slot)
    slot.record = copyItem(record)
    this.#addToTotals(record)
    return true
  }

  /** Returns false if the same provider has an entry that lives longer. */
  #putProvider(slot: KeySlot, entry: VerifiedItem, nowMs: number): boolean {
    // `peer` is set in every provider entry. Its type allows undefined because records have none.
    const peer = toBase64url(entry.peer ?? entry.digest)
    const known = slot.providers.get(peer)
    if (known !== undefined && known.expiresAtMs > entry.expiresAtMs) {
      return false
    }

    if (known !== undefined) {
      this.#subtractFromTotals(known)
    } else if (slot.providers.size >= MESH_PROVIDERS_MAX) {
      this.#removeProvider(slot, this.#selection.chooseEviction(slot.providers, nowMs))
    }

    slot.providers.set(peer, copyItem(entry))
    this.#addToTotals(entry)
    return true
  }

  get #isOverLimit(): boolean {
    return this.#itemCount > MESH_HELD_RECORDS_MAX || this.#bytes > MESH_HELD_BYTES_MAX
  }

  /** Deletes all expired items, and then the farthest keys until the store is within its limits. */
  #evict(nowMs: number): void {
    for (const slot of this.#slots.values()) {
      this.#removeItems(slot, ({ expiresAtMs }) => expiresAtMs <= nowMs)
    }

    while (this.#isOverLimit) {
      const farthest = [...this.#slots.values()].reduce((a, b) =>
        compareDistance(a.key, b.key, this.#self) < 0 ? b : a,
      )
      this.#removeItems(farthest, () => true)
    }
  }

  /** Also removes the slot itself if that leaves it empty. */
  #removeItems(slot: KeySlot, shouldRemove: (item: VerifiedItem) => boolean): void {
    if (slot.record !== undefined && shouldRemove(slot.record)) {
      this.#removeRecord(slot)
    }

    for (const [peer, entry] of slot.providers) {
      if (shouldRemove(entry)) {
        this.#removeProvider(slot, peer)
      }
    }

    if (slot.record === undefined && slot.providers.size === 0) {
      this.#slots.delete(toBase64url(slot.key))
    }
  }

  #removeRecord(slot: KeySlot): void {
    if (slot.record !== undefined) {
      this.#subtractFromTotals(slot.record)
      slot.record = undefined
    }
  }

  #removeProvider({ providers }: KeySlot, peer: string): void {
    const entry = providers.get(peer)
    if (entry !== undefined) {
      this.#subtractFromTotals(entry)
      providers.delete(peer)
    }
  }

  #addToTotals({ bytes }: VerifiedItem): void {
    this.#itemCount++
    this.#bytes += bytes.length
  }

  #subtractFromTotals({ bytes }: VerifiedItem): void {
    this.#itemCount--
    this.#bytes -= bytes.length
  }
}

function createSlot(key: Key): KeySlot {
  return { key: key.slice(), record: undefined, providers: new Map() }
}

function copyItem(item: VerifiedItem): VerifiedItem {
  return { ...item, bytes: item.bytes.slice() }
}
