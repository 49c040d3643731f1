// Records and providers that a node stores for others, by key. All are verified. When the store is full, it deletes the keys farthest from
// the node.

import { toBase64url } from '../../core/base/encoding.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { ProviderSelection } from '../provider-selection.ts'
import { compareVersions } from '../records/precedence.ts'
import { compareDistance } from '../shard-name.ts'
import type { Key } from '../types.ts'
import type { NodeId } from './distance.ts'
import { MESH_HELD_BYTES_MAX, MESH_HELD_RECORDS_MAX, MESH_PROVIDERS_MAX } from './limits.ts'
import type { Checked, PublicationKind } from './types.ts'

interface Slot {
  readonly key: Key
  record: Checked | undefined
  readonly providers: Map<string, Checked>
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

  /** Copies the bytes. Returns false if a newer item is stored, if this one has expired, or if the store is full of nearer keys. */
  put(given: PublicationKind, key: Key, item: Checked, nowMs: number): boolean {
    if (item.expiresAtMs <= nowMs || item.bytes.length > MESH_HELD_BYTES_MAX) return false
    const name = toBase64url(key)
    const slot = this.#slots.get(name) ?? { key: key.slice(), record: undefined, providers: new Map() }
    const kept = { ...item, bytes: item.bytes.slice() }
    if (given === 'record') {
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
    return this.#fits(name, nowMs)
  }

  record(key: Key, nowMs: number): Checked | undefined {
    const record = this.#slots.get(toBase64url(key))?.record
    return record !== undefined && record.expiresAtMs > nowMs ? record : undefined
  }

  providers(key: Key, nowMs: number): Checked[] {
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
  #fits(name: string, nowMs: number): boolean {
    if (!this.#isFull) return true
    for (const [other, slot] of this.#slots) this.#expires(other, slot, nowMs)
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

  #expires(name: string, slot: Slot, nowMs: number): void {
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

  #count(item: Checked | undefined, times: 1 | -1): void {
    if (item === undefined) return
    this.#records += times
    this.#bytes += times * item.bytes.length
  }
}
