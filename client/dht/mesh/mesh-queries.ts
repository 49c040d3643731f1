// Runs the DHT's reads and writes in the *mesh*, its peer-to-peer half. Each request becomes one or
// more *lookups* of the mesh machine, which mesh.ts hosts, and their results become the answer.
//
// An *item* is a record, or an entry which says that a peer provides some content.

import { orAborted } from '../../../protocol/core/base/promises.ts'
import { verifyProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { MESH_LOOKUPS_MAX } from '../../../protocol/dht/mesh/limits.ts'
import type {
  ItemKind,
  LookupResult,
  LookupTarget,
  MeshInput,
  VerifiedItem,
} from '../../../protocol/dht/mesh/types.ts'
import {
  type DhtAnswer,
  isDhtRefusal,
  recordExpiryMs,
  refusal,
} from '../../../protocol/dht/types.ts'
import type { FeatureHost } from '../../core/index.ts'
import type { QueryOptions, SourceRequest } from '../queries.ts'
import { providedKeyToItem, recordToItem, toProvidersAnswer, toRecordAnswer } from './items.ts'

/**
 * Maximum number of keys in a provider list that is published in the mesh. For each key, the list's
 * 5 KB signed head is sent to twenty nodes.
 */
const MESH_PROVIDED_MAX = 16

const EMPTY_RESULT: LookupResult = { items: [], nodes: [], copies: 0, hops: 0, paths: 0 }

export class MeshQueries {
  readonly #host: FeatureHost
  /** Passes an input to the mesh machine. */
  readonly #dispatch: (input: MeshInput) => void
  readonly #lookupResolvers = new Map<number, (result: LookupResult) => void>()
  #lastLookupId = 0

  constructor(host: FeatureHost, dispatch: (input: MeshInput) => void) {
    this.#host = host
    this.#dispatch = dispatch
  }

  /** True if the machine would refuse another lookup. */
  get isAtLimit(): boolean {
    return this.#lookupResolvers.size >= MESH_LOOKUPS_MAX
  }

  async run(request: SourceRequest, options: QueryOptions): Promise<DhtAnswer> {
    switch (request.kind) {
      case 'get': {
        const result = await this.#find('value', request.key, options)
        return toRecordAnswer(result)
      }

      case 'providers': {
        const result = await this.#find('providers', request.key, options)
        return toProvidersAnswer(result, request.limit)
      }

      case 'put':
        return this.#put(request.key, request.record, options.signal)

      case 'provide':
        return this.#provide(request.list, options.signal)
    }
  }

  onLookupDone(lookup: number, result: LookupResult): void {
    const resolve = this.#lookupResolvers.get(lookup)
    this.#lookupResolvers.delete(lookup)
    resolve?.(result)
  }

  /** Ends the running lookups as if they had found and stored nothing. */
  close(): void {
    for (const resolve of this.#lookupResolvers.values()) {
      resolve(EMPTY_RESULT)
    }

    this.#lookupResolvers.clear()
  }

  #find(
    wanted: LookupTarget,
    key: Uint8Array,
    { signal, isThorough = false }: QueryOptions,
  ): Promise<LookupResult> {
    return this.#lookUp(
      (lookup) => ({ kind: 'find', lookup, wanted, key, thorough: isThorough }),
      signal,
    )
  }

  /** Starts a lookup in the machine and awaits its result. Cancels it if the signal is aborted. */
  async #lookUp(
    createInput: (lookup: number) => MeshInput,
    signal: AbortSignal,
  ): Promise<LookupResult> {
    signal.throwIfAborted()

    const lookup = ++this.#lastLookupId
    const { promise, resolve } = Promise.withResolvers<LookupResult>()
    this.#lookupResolvers.set(lookup, resolve)

    try {
      // The machine throws if too many lookups are running, so this belongs inside the `try`.
      this.#dispatch(createInput(lookup))
      return await orAborted(promise, signal)
    } finally {
      const isUnfinished = this.#lookupResolvers.delete(lookup)
      if (isUnfinished) {
        this.#dispatch({ kind: 'cancel', lookup })
      }
    }
  }

  /**
   * Stores the record at other nodes now, and republishes it until it expires or the client closes.
   */
  async #put(key: Uint8Array, bytes: Uint8Array, signal: AbortSignal): Promise<DhtAnswer> {
    const dateMs = this.#host.edge.clock.dateMs()
    const record = await verifyRecord(this.#host.suite, bytes, key, dateMs)
    if (isDhtRefusal(record)) {
      return refusal(record)
    }

    const item = recordToItem(record, dateMs)
    const isStored = await this.#storeAndRepublish('record', key, item, signal)
    if (!isStored) {
      return refusal('busy')
    }

    return { kind: 'stored', expiresAtMs: item.expiresAtMs, isNew: true }
  }

  /**
   * Publishes a provider list. Each key is sent with the whole signed head, so long lists are
   * refused here and stored only at the edge.
   */
  async #provide(encodedList: Uint8Array, signal: AbortSignal): Promise<DhtAnswer> {
    const dateMs = this.#host.edge.clock.dateMs()
    const list = await verifyProviderList(this.#host.suite, encodedList, dateMs)
    if (isDhtRefusal(list)) {
      return refusal(list)
    }

    if (list.keys.length > MESH_PROVIDED_MAX) {
      return refusal('too-large')
    }

    const stored = await Promise.all(
      list.keys.map((provided) =>
        this.#storeAndRepublish(
          'provided',
          provided.key,
          providedKeyToItem(list.head, provided),
          signal,
        ),
      ),
    )

    if (stored.includes(false)) {
      return refusal('busy')
    }

    return { kind: 'stored', expiresAtMs: recordExpiryMs(list.head), isNew: true }
  }

  /**
   * Stores an item at the closest nodes and schedules it for republishing. Resolves to false if no
   * node stored it. If this client's node already republishes the maximum number of items, this
   * item is stored once and never republished.
   */
  async #storeAndRepublish(
    itemKind: ItemKind,
    key: Uint8Array,
    item: VerifiedItem,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { copies } = await this.#lookUp(
      (lookup) => ({ kind: 'put', lookup, itemKind, key, item }),
      signal,
    )
    if (copies === 0) {
      return false
    }

    try {
      this.#dispatch({ kind: 'publish', itemKind, key, item })
    } catch (error) {
      // The machine throws if it already republishes as many items as it can.
      this.#host.report.failure('republishing in the mesh')(error)
    }

    return true
  }
}
