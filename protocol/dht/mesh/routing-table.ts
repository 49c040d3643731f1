// The routing table: linked neighbours, in buckets by the number of first bits that their node ids share with ours. It contains no other
// nodes, because a node can send only to its neighbours. A full bucket keeps its neighbours, as in Kademlia: nodes that were online for
// long usually stay online.

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import { compareDistance, sharedBits } from '../shard-name.ts'
import { byDistance, type NodeId } from './distance.ts'
import {
  MESH_ASKS_BURST,
  MESH_ASKS_PER_SECOND,
  MESH_BUCKET_MAX,
  MESH_BYTES_BURST,
  MESH_BYTES_PER_SECOND,
  MESH_MESSAGES_BURST,
  MESH_MESSAGES_PER_SECOND,
  MESH_NEAREST_WANTED,
  MESH_NEIGHBOURS_MAX,
} from './limits.ts'
import type { Neighbour } from './types.ts'

const ASKS: Rate = { perSecond: MESH_ASKS_PER_SECOND, burst: MESH_ASKS_BURST }
const MESSAGES: Rate = { perSecond: MESH_MESSAGES_PER_SECOND, burst: MESH_MESSAGES_BURST }
const BYTES: Rate = { perSecond: MESH_BYTES_PER_SECOND, burst: MESH_BYTES_BURST }

/** With this many faults, a neighbour is asked only if there is no other. */
const FAULTS_MANY = 3
const FAULTS_MAX = 6

export interface RoutingEntry {
  readonly neighbour: Neighbour
  readonly node: NodeId
  readonly bucket: number
  heardAtMs: number
  roundTripMs: number | undefined
  /** True if the neighbour did not answer a ping, and has sent nothing since. */
  silent: boolean
  /** Unanswered requests and invalid messages. Each good answer subtracts one. */
  faults: number
  /** Requests from this neighbour that wait for an answer. */
  carried: number
  asksUntilMs: number
  messagesUntilMs: number
  bytesUntilMs: number
}

export type Added =
  | { readonly kind: 'added' }
  | { readonly kind: 'full'; readonly oldest: RoutingEntry | undefined }

export class RoutingTable {
  readonly #self: NodeId
  readonly #entries = new Map<Neighbour, RoutingEntry>()
  readonly #inBucket: number[] = []

  constructor(self: NodeId) {
    this.#self = self
  }

  get size(): number {
    return this.#entries.size
  }

  get(neighbour: Neighbour): RoutingEntry | undefined {
    return this.#entries.get(neighbour)
  }

  /** `full`: the neighbour was not added. It can replace `oldest`, if that one does not answer a ping. */
  add(neighbour: Neighbour, node: NodeId, roundTripMs: number | undefined, nowMs: number): Added {
    const bucket = sharedBits(this.#self, node)
    if (this.#entries.size >= MESH_NEIGHBOURS_MAX) return { kind: 'full', oldest: undefined }
    if ((this.#inBucket[bucket] ?? 0) >= MESH_BUCKET_MAX) {
      const others = [...this.#entries.values()].filter((entry) => entry.bucket === bucket)
      return { kind: 'full', oldest: others.reduce((a, b) => (b.heardAtMs < a.heardAtMs ? b : a)) }
    }
    this.#count(bucket, 1)
    this.#entries.set(neighbour, {
      neighbour,
      node,
      bucket,
      heardAtMs: nowMs,
      roundTripMs,
      silent: false,
      faults: 0,
      carried: 0,
      asksUntilMs: FULL,
      messagesUntilMs: FULL,
      bytesUntilMs: FULL,
    })
    return { kind: 'added' }
  }

  remove(neighbour: Neighbour): void {
    const entry = this.#entries.get(neighbour)
    if (entry === undefined) return
    this.#entries.delete(neighbour)
    this.#count(entry.bucket, -1)
  }

  /** Charges a message to the neighbour's rate limits. Returns false if it exceeds them. */
  hears(entry: RoutingEntry, bytes: number, nowMs: number): boolean {
    const messages = take(entry.messagesUntilMs, MESSAGES, 1, nowMs)
    if (!messages.ok) return false
    const size = take(entry.bytesUntilMs, BYTES, bytes, nowMs)
    if (!size.ok) return false
    entry.messagesUntilMs = messages.paidUntilMs
    entry.bytesUntilMs = size.paidUntilMs
    entry.heardAtMs = nowMs
    entry.silent = false
    return true
  }

  /** Charges a request to the neighbour's rate limit. Returns false if it exceeds the limit. */
  mayAsk(entry: RoutingEntry, nowMs: number): boolean {
    const asks = take(entry.asksUntilMs, ASKS, 1, nowMs)
    if (asks.ok) entry.asksUntilMs = asks.paidUntilMs
    return asks.ok
  }

  faulted(entry: RoutingEntry): void {
    entry.faults = Math.min(FAULTS_MAX, entry.faults + 1)
  }

  answered(entry: RoutingEntry): void {
    entry.faults = Math.max(0, entry.faults - 1)
  }

  /** Returns the neighbour nearest to the key. Returns a silent or faulty one only if there is no other. */
  next(key: Uint8Array, isExcluded: (entry: RoutingEntry) => boolean): RoutingEntry | undefined {
    let best: RoutingEntry | undefined
    for (const entry of this.#entries.values()) {
      if (isExcluded(entry)) continue
      const shunned = isShunned(entry)
      if (best !== undefined && shunned !== isShunned(best)) {
        if (!shunned) best = entry
      } else if (best === undefined || compareDistance(entry.node, best.node, key) < 0) best = entry
    }
    return best
  }

  nearerThanUs(key: Uint8Array): number {
    let count = 0
    for (const { node } of this.#entries.values()) if (compareDistance(node, this.#self, key) < 0) count++
    return count
  }

  /** Returns the nearest node ids. They can include our own, because the node that started the lookup may not know it. */
  nodesNear(key: Uint8Array, limit: number): NodeId[] {
    const nodes = [this.#self, ...[...this.#entries.values()].map(({ node }) => node)]
    return nodes.sort(byDistance(key)).slice(0, limit)
  }

  get medianRoundTripMs(): number | undefined {
    const known = [...this.#entries.values()].map(({ roundTripMs }) => roundTripMs)
    const times = known.filter((time) => time !== undefined).sort((a, b) => a - b)
    return times[times.length >>> 1]
  }

  /** Empty buckets that are farther away than our nearest neighbours. */
  get empty(): number[] {
    let depth = this.#inBucket.length - 1
    for (let near = this.#inBucket[depth] ?? 0; near < MESH_NEAREST_WANTED && depth > 0; )
      near += this.#inBucket[--depth] as number
    const empty: number[] = []
    for (let bucket = 0; bucket < depth; bucket++) if (this.#inBucket[bucket] === 0) empty.push(bucket)
    return empty
  }

  #count(bucket: number, by: 1 | -1): void {
    while (this.#inBucket.length <= bucket) this.#inBucket.push(0)
    this.#inBucket[bucket] = (this.#inBucket[bucket] as number) + by
  }
}

function isShunned(entry: RoutingEntry): boolean {
  return entry.silent || entry.faults >= FAULTS_MANY
}
