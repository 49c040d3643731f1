// The routing table groups neighbours into buckets by the number of leading bits that their node
// ids share with ours. It holds only linked peers, because a node cannot send to anyone else. As in
// Kademlia, a full bucket prefers its existing members, since nodes that have been online for a
// long time tend to stay online.

import { compareDistance, sharedBits } from '../key-space.ts'
import { MESH_NEAREST_WANTED } from './limits.ts'
import { RoutingEntry } from './routing-entry.ts'
import { byDistance, type Neighbour, type NodeId } from './types.ts'

/**
 * Maximum number of neighbours per bucket (Kademlia's k). When a bucket is full, its least recently
 * seen neighbour is pinged, and replaced if it does not answer.
 */
export const MESH_BUCKET_MAX = 20
/**
 * Maximum number of neighbours in total; further links are released. Browsers have fewer links
 * than this, so only servers reach the limit.
 */
export const MESH_NEIGHBOURS_MAX = 64

export type AddResult =
  | { readonly kind: 'added' }
  | { readonly kind: 'tableFull' }
  /** The new neighbour may still replace `oldest` later, if that fails to answer a ping. */
  | { readonly kind: 'bucketFull'; readonly oldest: RoutingEntry }

export class RoutingTable {
  readonly #self: NodeId
  readonly #entries = new Map<Neighbour, RoutingEntry>()

  constructor(self: NodeId) {
    this.#self = self
  }

  get size(): number {
    return this.#entries.size
  }

  get(neighbour: Neighbour): RoutingEntry | undefined {
    return this.#entries.get(neighbour)
  }

  add(
    neighbour: Neighbour,
    node: NodeId,
    roundTripMs: number | undefined,
    nowMs: number,
  ): AddResult {
    if (this.#entries.size >= MESH_NEIGHBOURS_MAX) {
      return { kind: 'tableFull' }
    }

    const bucket = this.#bucketIndex(node)
    const bucketMembers = [...this.#entries.values()].filter(
      (entry) => this.#bucketIndex(entry.node) === bucket,
    )
    if (bucketMembers.length >= MESH_BUCKET_MAX) {
      const oldest = bucketMembers.reduce((a, b) => (b.lastSeenAtMs < a.lastSeenAtMs ? b : a))
      return { kind: 'bucketFull', oldest }
    }

    this.#entries.set(neighbour, new RoutingEntry(neighbour, node, roundTripMs, nowMs))
    return { kind: 'added' }
  }

  /** Returns false if the neighbour was not in the table. */
  remove(neighbour: Neighbour): boolean {
    return this.#entries.delete(neighbour)
  }

  /**
   * Returns the neighbour nearest to the key. An unresponsive or faulty neighbour is returned only
   * if no other is available.
   */
  bestHop(key: Uint8Array, isExcluded: (entry: RoutingEntry) => boolean): RoutingEntry | undefined {
    let best: RoutingEntry | undefined
    for (const entry of this.#entries.values()) {
      if (!isExcluded(entry) && (best === undefined || isBetterHop(entry, best, key))) {
        best = entry
      }
    }

    return best
  }

  /** Counts the neighbours that are nearer to the key than this node is. */
  countNearerThanUs(key: Uint8Array): number {
    let count = 0
    for (const { node } of this.#entries.values()) {
      if (compareDistance(node, this.#self, key) < 0) {
        count++
      }
    }

    return count
  }

  /**
   * Returns the node ids closest to the key. Our own id is included, because the originator of the
   * lookup may not know it.
   */
  nodesNear(key: Uint8Array, limit: number): NodeId[] {
    const nodes = [this.#self, ...[...this.#entries.values()].map(({ node }) => node)]
    return nodes.sort(byDistance(key)).slice(0, limit)
  }

  get medianRoundTripMs(): number | undefined {
    const known = [...this.#entries.values()].map(({ roundTripMs }) => roundTripMs)
    const times = known.filter((time) => time !== undefined).sort((a, b) => a - b)
    return times[times.length >>> 1]
  }

  /**
   * The indexes of the empty buckets that are farther from this node than its MESH_NEAREST_WANTED
   * nearest neighbours.
   */
  get emptyBuckets(): number[] {
    // A higher index means a longer shared prefix, so this sorts the nearest neighbours first.
    const buckets = [...this.#entries.values()].map(({ node }) => this.#bucketIndex(node))
    buckets.sort((a, b) => b - a)

    // With neighbours in the buckets 7, 5, 5, 3 and 1, the fourth nearest is in bucket 3. Of the
    // buckets that are farther away than that, 0 and 2 are empty.
    const lastNearBucket = buckets[MESH_NEAREST_WANTED - 1] ?? 0
    const distantBuckets = Array.from({ length: lastNearBucket }, (_, bucket) => bucket)
    return distantBuckets.filter((bucket) => !buckets.includes(bucket))
  }

  #bucketIndex(node: NodeId): number {
    return sharedBits(this.#self, node)
  }
}

function isBetterHop(entry: RoutingEntry, other: RoutingEntry, key: Uint8Array): boolean {
  if (entry.isSuspect !== other.isSuspect) {
    return !entry.isSuspect
  }

  return compareDistance(entry.node, other.node, key) < 0
}
