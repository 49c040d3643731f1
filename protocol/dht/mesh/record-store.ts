// Stores verified records and provider entries on behalf of other nodes. When the store is full, it evicts the keys that are
// farthest from this node's id.

import { toBase64url } from '../../core/base/encoding.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { MIB } from '../../core/base/units.ts'
import { compareDistance } from '../key-space.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { compareVersions } from '../records/precedence.ts'
import type { Key } from '../types.ts'
import { MESH_PROVIDERS_MAX } from './limits.ts'
import type { NodeId, PublicationKind, VerifiedItem } from './types.ts'

/**
 * How much a node stores for others, sized for a browser tab. Beyond either limit, the keys farthest from the node are
 * evicted.
 */
export const MESH_HELD_RECORDS_MAX = 1_024
export const MESH_HELD_BYTES_MAX = 8 * MIB

interface Slot {
  readonly key: Key
  record: VerifiedItem | undefined
  readonly providers: Map<string, VerifiedItem>
}

export class RecordStore {
  readonly #self: NodeId
  readonly #selection: ProviderSelection
  readonly #slots = new Map<string, Slot>()
  #records = 0
  #bytes = 0

  constructor(self: NodeId, random: Random) {
    this.#selection = new ProviderSelection(random)
    this.#self = self
  }

  get records(): number {
    return this.#records
  }

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Stores a copy of the item. Returns false if it has expired, if a newer version is stored, or if the store is full of
   * closer keys.
   */
  put(itemKind: PublicationKind, key: Key, item: VerifiedItem, nowMs: number): boolean {
    if (item.expiresAtMs <= nowMs || item.bytes.length > MESH_HELD_BYTES_MAX) return false
    const name = toBase64url(key)
    const slot = this.#slots.get(name) ?? { key: key.slice(), record: undefined, providers: new Map() }
    const kept = { ...item, bytes: item.bytes.slice() }
    if (itemKind === 'record') {
      if (
        slot.record !== undefined &&
        slot.record.expiresAtMs > nowMs &&
        compareVersions(slot.record, item) > 0
      )
        return false
      this.#count(slot.record, -1)
      slot.record = kept
    } else {
      const provider = toBase64url(item.peer ?? item.digest)
      const known = slot.providers.get(provider)
      if (known !== undefined && known.expiresAtMs > item.expiresAtMs) return false
      if (known === undefined && slot.providers.size >= MESH_PROVIDERS_MAX) this.#evictProvider(slot, nowMs)
      this.#count(known, -1)
      slot.providers.set(provider, kept)
    }
    this.#count(kept, 1)
    this.#slots.set(name, slot)
    return this.#evictUntilWithinLimits(name, nowMs)
  }

  record(key: Key, nowMs: number): VerifiedItem | undefined {
    const record = this.#slots.get(toBase64url(key))?.record
    return record !== undefined && record.expiresAtMs > nowMs ? record : undefined
  }

  providers(key: Key, nowMs: number): VerifiedItem[] {
    const providers = this.#slots.get(toBase64url(key))?.providers
    return providers === undefined
      ? []
      : [...providers.values()].filter(({ expiresAtMs }) => expiresAtMs > nowMs)
  }

  #evictProvider({ providers }: Slot, nowMs: number): void {
    const peer = this.#selection.toEvict(providers, nowMs)
    this.#count(providers.get(peer), -1)
    providers.delete(peer)
  }

  /** Deletes items until the store is within its limits. Returns whether the key `name` is still stored. */
  #evictUntilWithinLimits(name: string, nowMs: number): boolean {
    if (!this.#isFull) return true
    for (const [other, slot] of this.#slots) this.#removeExpired(other, slot, nowMs)
    while (this.#isFull) {
      let [farthest, slot] = [...this.#slots][0] as [string, Slot]
      for (const [other, candidate] of this.#slots) {
        if (compareDistance(slot.key, candidate.key, this.#self) < 0) [farthest, slot] = [other, candidate]
      }
      this.#count(slot.record, -1)
      for (const item of slot.providers.values()) this.#count(item, -1)
      this.#slots.delete(farthest)
    }
    return this.#slots.has(name)
  }

  get #isFull(): boolean {
    return this.#records > MESH_HELD_RECORDS_MAX || this.#bytes > MESH_HELD_BYTES_MAX
  }

  #removeExpired(name: string, slot: Slot, nowMs: number): void {
    if (slot.record !== undefined && slot.record.expiresAtMs <= nowMs) {
      this.#count(slot.record, -1)
      slot.record = undefined
    }
    for (const [provider, item] of slot.providers) {
      if (item.expiresAtMs > nowMs) continue
      slot.providers.delete(provider)
      this.#count(item, -1)
    }
    if (slot.record === undefined && slot.providers.size === 0) this.#slots.delete(name)
  }

  #count(item: VerifiedItem | undefined, times: 1 | -1): void {
    if (item === undefined) return
    this.#records += times
    this.#bytes += times * item.bytes.length
  }
}
