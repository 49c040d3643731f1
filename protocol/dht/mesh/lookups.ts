// Keeps the lookups that this node is running in the mesh, the peer-to-peer half of the DHT. A
// lookup is a search (search.ts) or a write (write.ts). Most are started by the *host*, the code
// that runs the mesh machine, which also gets their results. The others republish our own items.
//
// A lookup sends requests along several *paths* through the mesh. Each hop normally gets nearer to
// the key, and a path may take only a few *detours* that do not.
//
// A new lookup sends nothing until `advance`, which the machine calls after every input.

import { NO_BYTES } from '../../core/base/units.ts'
import type { Key } from '../types.ts'
import {
  MESH_DETOURS,
  MESH_DETOURS_THOROUGH,
  MESH_LOOKUPS_MAX,
  MESH_PATHS,
  MESH_PATHS_MAX,
  MESH_REPUBLISHING_MAX,
  MESH_STORE_DETOURS,
  MESH_STORE_PATHS,
} from './limits.ts'
import { type Lookup, LookupPaths, type LookupPlan } from './lookup.ts'
import type { RequestKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { PathTimeout } from './path-timeout.ts'
import { MeshRepublisher } from './republisher.ts'
import type { RequestRouter } from './router.ts'
import { Search } from './search.ts'
import {
  type ItemKind,
  type LookupId,
  NODE_BYTES,
  type SearchConfig,
  type VerifiedItem,
} from './types.ts'
import { Write } from './write.ts'

/**
 * Who has started a lookup. The host gives each of its lookups an id, under which it gets the
 * result. The republisher's lookups need none, because nobody waits for them.
 */
type LookupOrigin = LookupId | 'republisher'

export class Lookups {
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #searchConfig: SearchConfig
  /** Learns from all lookups how long a path normally takes. */
  readonly #pathTimeout = new PathTimeout()
  readonly #republisher = new MeshRepublisher()
  readonly #originByLookup = new Map<Lookup, LookupOrigin>()

  constructor(state: NodeState, router: RequestRouter, searchConfig: SearchConfig) {
    this.#state = state
    this.#router = router
    this.#searchConfig = searchConfig
  }

  get wakeAtMs(): number {
    const lookupTimes = Array.from(this.#originByLookup.keys(), ({ wakeAtMs }) => wakeAtMs)
    return Math.min(this.#republisher.wakeAtMs, ...lookupTimes)
  }

  /** Adds a search for a key. A thorough one tries harder to get around malicious nodes. */
  find(id: LookupId, kind: RequestKind, key: Key, isThorough: boolean): void {
    const paths = this.#createPaths(id, {
      kind,
      key,
      bytes: NO_BYTES,
      detours: isThorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS,
      initialParallelPaths: this.#searchConfig.paths ?? MESH_PATHS,
      totalPathsMax: this.#searchConfig.pathsMax ?? MESH_PATHS_MAX,
    })

    const onFound = (item: VerifiedItem) => this.#state.emit({ kind: 'found', lookup: id, item })
    this.#originByLookup.set(new Search(paths, this.#state, onFound), id)
  }

  /**
   * Adds a write, which stores an item at the nodes nearest to its key. Its number of paths is
   * fixed, because the configured numbers apply only to searches.
   */
  put(origin: LookupOrigin, itemKind: ItemKind, key: Key, item: VerifiedItem): void {
    const paths = this.#createPaths(origin, {
      kind: itemKind === 'record' ? 'store' : 'addProvider',
      key,
      bytes: item.bytes,
      detours: MESH_STORE_DETOURS,
      initialParallelPaths: MESH_STORE_PATHS,
      totalPathsMax: MESH_PATHS_MAX,
    })

    this.#originByLookup.set(new Write(paths, this.#state, item), origin)
  }

  cancel(id: LookupId): void {
    for (const [lookup, origin] of this.#originByLookup) {
      if (origin === id) {
        this.#remove(lookup)
      }
    }
  }

  scheduleRepublishing(itemKind: ItemKind, key: Key, item: VerifiedItem): void {
    this.#republisher.add({ itemKind, key: key.slice(), item }, this.#state.nowMs)
  }

  /** Republishes the items that are due. Those beyond the limit are postponed. */
  onWake(): void {
    const { nowMs, dateMs, random } = this.#state
    while (this.#republishingCount < MESH_REPUBLISHING_MAX) {
      const due = this.#republisher.takeDue(nowMs, dateMs, random())
      if (due === undefined) {
        return
      }

      this.put('republisher', due.itemKind, due.key, due.item)
    }

    this.#republisher.postpone(nowMs)
  }

  /** Lets each lookup take its next steps, and reports those that have finished. */
  advance(): void {
    for (const [lookup, origin] of this.#originByLookup) {
      if (lookup.advance() === 'running') {
        continue
      }

      this.#remove(lookup)

      if (origin !== 'republisher') {
        this.#state.emit({ kind: 'done', lookup: origin, result: lookup.result })
      }
    }
  }

  get #republishingCount(): number {
    return [...this.#originByLookup.values()].filter((origin) => origin === 'republisher').length
  }

  /** Throws a RangeError if the key is invalid, or if the host has too many lookups. */
  #createPaths(origin: LookupOrigin, plan: LookupPlan): LookupPaths {
    const { key } = plan
    if (key.length !== NODE_BYTES) {
      throw new RangeError(`key has ${key.length} bytes, not ${NODE_BYTES}`)
    }

    const hostLookupCount = this.#originByLookup.size - this.#republishingCount
    if (origin !== 'republisher' && hostLookupCount >= MESH_LOOKUPS_MAX) {
      throw new RangeError(`more than ${MESH_LOOKUPS_MAX} lookups`)
    }

    const ownPlan = { ...plan, key: key.slice() }
    return new LookupPaths(ownPlan, this.#state, this.#router, this.#pathTimeout)
  }

  #remove(lookup: Lookup): void {
    this.#originByLookup.delete(lookup)
    lookup.close()
  }
}
