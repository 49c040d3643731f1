// The routing table groups neighbours into buckets by the number of leading bits that their node
// ids share with ours. It holds only linked peers, because a node cannot send to anyone else. As in
// Kademlia, a full bucket prefers its existing members, since nodes that have been online for a
// long time tend to stay online.

import { FULL, type Rate, take } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import { compareDistance, sharedBits } from '../key-space.ts'
import { MESH_NEAREST_WANTED } from './limits.ts'
import { byDistance, type Neighbour, type NodeId } from './types.ts'

/**
 * Maximum number of neighbours per bucket (Kademlia's k). When a bucket is full, its least recently
 * seen neighbour is pinged, and replaced if it does not answer.
 */
export const MESH_BUCKET_MAX = 20
/**
 * Maximum number of neighbours in total; further links are reported as `spare`. Browsers have fewer
 * links than this, so only servers reach the limit.
 */
export const MESH_NEIGHBOURS_MAX = 64
/**
 * Rate limit for requests from one neighbour; excess requests are refused as `busy`. A lookup sends
 * one or two requests to each node on its path.
 */
export const MESH_REQUEST_RATE: Rate = { perSecond: 20, burst: 200 }
/**
 * Rate limit for all messages from one neighbour, including answers and pings. Excess messages are
 * dropped without being parsed.
 */
const MESSAGE_RATE: Rate = { perSecond: 100, burst: 1_000 }
/** Bandwidth limit for one neighbour, with a burst large enough for many 64 KiB records. */
const BYTE_RATE: Rate = { perSecond: 128 * KIB, burst: 2 * MIB }

/**
 * A neighbour that has accumulated this many faults (see `RoutingEntry.faults`) is used only if no
 * other neighbour is available.
 */
const FAULTS_SUSPECT = 3
/** Faults are capped, so that a few valid answers can restore a neighbour. */
const FAULTS_MAX = 6

export interface RoutingEntry {
  readonly neighbour: Neighbour
  readonly node: NodeId
  /** Number of leading bits that the neighbour's node id shares with ours. */
  readonly bucket: number
  lastSeenAtMs: number
  roundTripMs: number | undefined
  /** Set by links.ts if the neighbour did not answer a ping. Its next message clears it. */
  isSilent: boolean
  /** Counts unanswered requests and invalid messages. Each valid answer cancels one fault. */
  faults: number
  /** This neighbour's forwarded requests that await an answer, as counted by request-table.ts. */
  forwardedCount: number
  /** The states of the three rate limits (see token-bucket.ts). */
  requestsPaidUntilMs: number
  messagesPaidUntilMs: number
  bytesPaidUntilMs: number
}

export type AddResult =
  | { readonly kind: 'added' }
  | { readonly kind: 'full'; readonly oldest: RoutingEntry | undefined }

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

  /**
   * Adds a neighbour. The result `full` means that the neighbour was not added. It may still
   * replace `oldest` later, if `oldest` fails to answer a ping.
   */
  add(
    neighbour: Neighbour,
    node: NodeId,
    roundTripMs: number | undefined,
    nowMs: number,
  ): AddResult {
    const bucket = sharedBits(this.#self, node)
    if (this.#entries.size >= MESH_NEIGHBOURS_MAX) {
      return { kind: 'full', oldest: undefined }
    }

    const bucketMembers = [...this.#entries.values()].filter((entry) => entry.bucket === bucket)
    if (bucketMembers.length >= MESH_BUCKET_MAX) {
      const oldest = bucketMembers.reduce((a, b) => (b.lastSeenAtMs < a.lastSeenAtMs ? b : a))
      return { kind: 'full', oldest }
    }

    this.#entries.set(neighbour, {
      neighbour,
      node,
      bucket,
      lastSeenAtMs: nowMs,
      roundTripMs,
      isSilent: false,
      faults: 0,
      forwardedCount: 0,
      requestsPaidUntilMs: FULL,
      messagesPaidUntilMs: FULL,
      bytesPaidUntilMs: FULL,
    })

    return { kind: 'added' }
  }

  /** Returns false if the neighbour was not in the table. */
  remove(neighbour: Neighbour): boolean {
    return this.#entries.delete(neighbour)
  }

  /**
   * Charges a message to the neighbour's rate limits. Returns false if the message exceeds a limit.
   */
  admitMessage(entry: RoutingEntry, bytes: number, nowMs: number): boolean {
    const messageCharge = take(entry.messagesPaidUntilMs, MESSAGE_RATE, 1, nowMs)
    if (!messageCharge.ok) {
      return false
    }

    const byteCharge = take(entry.bytesPaidUntilMs, BYTE_RATE, bytes, nowMs)
    if (!byteCharge.ok) {
      return false
    }

    entry.messagesPaidUntilMs = messageCharge.paidUntilMs
    entry.bytesPaidUntilMs = byteCharge.paidUntilMs
    entry.lastSeenAtMs = nowMs
    entry.isSilent = false

    return true
  }

  /**
   * Charges a request to the neighbour's rate limit. Returns false if the request exceeds the
   * limit.
   */
  admitRequest(entry: RoutingEntry, nowMs: number): boolean {
    const requestCharge = take(entry.requestsPaidUntilMs, MESH_REQUEST_RATE, 1, nowMs)
    if (requestCharge.ok) {
      entry.requestsPaidUntilMs = requestCharge.paidUntilMs
    }

    return requestCharge.ok
  }

  addFault(entry: RoutingEntry): void {
    entry.faults = Math.min(FAULTS_MAX, entry.faults + 1)
  }

  forgiveFault(entry: RoutingEntry): void {
    entry.faults = Math.max(0, entry.faults - 1)
  }

  /**
   * Returns the neighbour nearest to the key. An unresponsive or faulty neighbour is returned only
   * if no other is available.
   */
  next(key: Uint8Array, isExcluded: (entry: RoutingEntry) => boolean): RoutingEntry | undefined {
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
    const buckets = [...this.#entries.values()].map(({ bucket }) => bucket).sort((a, b) => b - a)
    const depth = buckets[MESH_NEAREST_WANTED - 1] ?? 0

    const distantBuckets = Array.from({ length: depth }, (_, bucket) => bucket)
    return distantBuckets.filter((bucket) => !buckets.includes(bucket))
  }
}

function isBetterHop(entry: RoutingEntry, other: RoutingEntry, key: Uint8Array): boolean {
  if (isSuspect(entry) !== isSuspect(other)) {
    return !isSuspect(entry)
  }

  return compareDistance(entry.node, other.node, key) < 0
}

function isSuspect(entry: RoutingEntry): boolean {
  return entry.isSilent || entry.faults >= FAULTS_SUSPECT
}
