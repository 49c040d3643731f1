// Collects what the paths of one mesh search (search.ts) have found. Depending on what it
// searches for, that is the newest version of a record, the providers of some content, or nodes.
// An *item* is a record or a provider's entry, and has already been verified.

import { equalBytes } from '../../core/base/bytes.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { compareVersions } from '../records/precedence.ts'
import type { Key } from '../types.ts'
import { MESH_NODES_MAX } from './limits.ts'
import { byDistance, type ItemKind, type NodeId, type VerifiedItem } from './types.ts'

export class LookupFindings {
  #newestRecord: VerifiedItem | undefined
  readonly #providers = new Map<string, VerifiedItem>()
  readonly #nodes = new Map<string, NodeId>()

  get items(): readonly VerifiedItem[] {
    return this.#newestRecord === undefined ? [...this.#providers.values()] : [this.#newestRecord]
  }

  get hasImmutableRecord(): boolean {
    return this.#newestRecord?.isImmutable === true
  }

  hasItem(bytes: Uint8Array): boolean {
    return this.items.some((item) => equalBytes(item.bytes, bytes))
  }

  /** Returns false if the provider is already known, or the record is not the newest so far. */
  addItem(itemKind: ItemKind, item: VerifiedItem): boolean {
    return itemKind === 'record' ? this.#addRecord(item) : this.#addProvider(item)
  }

  addNodes(nodes: readonly NodeId[]): void {
    for (const node of nodes) {
      this.#nodes.set(toBase64url(node), node.slice())
    }
  }

  nodesNear(key: Key): readonly NodeId[] {
    return [...this.#nodes.values()].sort(byDistance(key)).slice(0, MESH_NODES_MAX)
  }

  #addRecord(record: VerifiedItem): boolean {
    if (this.#newestRecord !== undefined && compareVersions(record, this.#newestRecord) <= 0) {
      return false
    }

    this.#newestRecord = record
    return true
  }

  #addProvider(entry: VerifiedItem): boolean {
    const providerId = toBase64url(entry.peer ?? entry.digest)
    if (this.#providers.has(providerId)) {
      return false
    }

    this.#providers.set(providerId, entry)
    return true
  }
}
