// The routing table groups neighbours into buckets by the number of leading bits that their node
// ids share with ours. It holds only linked peers, because a node cannot send to anyone else. As in
// Kademlia, a full bucket prefers its existing members, since nodes that have been online for a
// long time tend to stay online.
//
// A fault is a request that a neighbour left unanswered, or an invalid message. A neighbour with
// several faults, or one that did not answer a ping, is suspect. Requests go to it only if no other
// neighbour is available.

import { type Random, randomU32 } from '../../core/base/machine-interface.ts'
import { FULL_BUCKET, type Rate, RateLimiter, take } from '../../core/base/token-bucket.ts'
import { KIB, MIB, NEVER } from '../../core/base/units.ts'
import { compareDistance, sharedBits } from '../key-space.ts'
import { MESH_NEAREST_WANTED } from './limits.ts'
import { encodeMesh } from './messages.ts'
import { byDistance, type MeshEffect, type Neighbour, type NodeId } from './types.ts'

// ---- one neighbour ------------------------------------------------------------------------------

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

/** The number of faults that makes a neighbour suspect. */
const FAULTS_SUSPECT = 3
/** Faults are capped, so that a few valid answers can restore a neighbour. */
const FAULTS_MAX = 6

/** How fast and how reliably a neighbour answers, and how much of its rate limits it has used. */
export class RoutingEntry {
  readonly neighbour: Neighbour
  readonly node: NodeId
  #lastSeenAtMs: number
  #roundTripMs: number | undefined
  #hasMissedPing = false
  #faults = 0
  readonly #requestLimiter = new RateLimiter()

  // Two token buckets. A message is charged either to both or to neither.
  #messagesPaidUntilMs = FULL_BUCKET
  #bytesPaidUntilMs = FULL_BUCKET

  constructor(neighbour: Neighbour, node: NodeId, roundTripMs: number | undefined, nowMs: number) {
    this.neighbour = neighbour
    this.node = node
    this.#roundTripMs = roundTripMs
    this.#lastSeenAtMs = nowMs
  }

  get lastSeenAtMs(): number {
    return this.#lastSeenAtMs
  }

  /** Undefined until it has been measured. */
  get roundTripMs(): number | undefined {
    return this.#roundTripMs
  }

  get isSuspect(): boolean {
    return this.#hasMissedPing || this.#faults >= FAULTS_SUSPECT
  }

  /** Charges a message to the rate limits. Returns false if it exceeds one of them. */
  admitMessage(bytes: number, nowMs: number): boolean {
    const messageCharge = take(this.#messagesPaidUntilMs, MESSAGE_RATE, 1, nowMs)
    const byteCharge = take(this.#bytesPaidUntilMs, BYTE_RATE, bytes, nowMs)
    if (!messageCharge.ok || !byteCharge.ok) {
      return false
    }

    this.#messagesPaidUntilMs = messageCharge.paidUntilMs
    this.#bytesPaidUntilMs = byteCharge.paidUntilMs

    // Any message shows that the neighbour is online.
    this.#lastSeenAtMs = nowMs
    this.#hasMissedPing = false

    return true
  }

  /** Charges a request to its rate limit. Returns false if it exceeds the limit. */
  admitRequest(nowMs: number): boolean {
    return this.#requestLimiter.take(MESH_REQUEST_RATE, 1, nowMs).ok
  }

  /** Averages the new measurement with the previous estimate. */
  onPingAnswered(roundTripMs: number): void {
    const previousMs = this.#roundTripMs ?? roundTripMs
    this.#roundTripMs = (previousMs + roundTripMs) / 2
  }

  onPingMissed(): void {
    this.#hasMissedPing = true
  }

  addFault(): void {
    this.#faults = Math.min(FAULTS_MAX, this.#faults + 1)
  }

  /** Each valid answer cancels one fault. */
  forgiveFault(): void {
    this.#faults = Math.max(0, this.#faults - 1)
  }
}

// ---- the table ----------------------------------------------------------------------------------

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

type AddResult =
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

// ---- its upkeep ---------------------------------------------------------------------------------

/**
 * Ping timeout. A neighbour that does not answer in time is used only as a last resort until it
 * sends another message.
 */
export const MESH_PING_TIMEOUT_MS = 3_000
/**
 * How often empty buckets are reported to the host. To fill a bucket, the host may have to join a
 * room temporarily.
 */
export const MESH_REFRESH_MS = 30_000

/** A newly linked peer, which is not in the routing table yet. */
interface NewLink {
  readonly neighbour: Neighbour
  readonly node: NodeId
  readonly roundTripMs: number | undefined
}

/**
 * An outstanding ping. A node pings a neighbour that left a request unanswered. When a newly linked
 * peer belongs in a full bucket, the node also pings that bucket's least recently seen neighbour,
 * to see whether it should be replaced.
 */
interface Ping {
  readonly entry: RoutingEntry
  readonly sentAtMs: number
  /** The peer that replaces the pinged neighbour if the ping times out. */
  candidate: NewLink | undefined
}

/**
 * Keeps the table up to date as links open, close or stop responding. It also tells the host which
 * additional links the mesh needs, and which ones the table has no room for.
 */
export class MeshLinks {
  readonly #table: RoutingTable
  readonly #random: Random
  readonly #emit: (effect: MeshEffect) => void
  /** Outstanding pings by token, oldest first. */
  readonly #pings = new Map<number, Ping>()
  /** When to ask the host for more links, or NEVER while the mesh needs none. */
  #refreshAtMs = NEVER
  #refreshedAtMs = 0

  constructor(table: RoutingTable, random: Random, emit: (effect: MeshEffect) => void) {
    this.#table = table
    this.#random = random
    this.#emit = emit
  }

  get wakeAtMs(): number {
    const [oldest] = this.#pings.values()
    return Math.min((oldest?.sentAtMs ?? NEVER) + MESH_PING_TIMEOUT_MS, this.#refreshAtMs)
  }

  onLinked(candidate: NewLink, nowMs: number): void {
    if (this.#table.get(candidate.neighbour) !== undefined) {
      throw new RangeError(`${candidate.neighbour} is already linked`)
    }

    this.#addOrWait(candidate, nowMs)
    this.#scheduleRefresh(nowMs)
  }

  onUnlinked(neighbour: Neighbour, nowMs: number): void {
    // The peer may have been waiting to replace a neighbour.
    const pings = [...this.#pings]
    for (const [, ping] of pings) {
      if (ping.candidate?.neighbour === neighbour) {
        ping.candidate = undefined
      }
    }

    if (!this.#table.remove(neighbour)) {
      return
    }

    // A peer that was waiting to replace this neighbour can do so at once.
    for (const [token, { entry, candidate }] of pings) {
      if (entry.neighbour !== neighbour) {
        continue
      }

      this.#pings.delete(token)

      if (candidate !== undefined) {
        this.#addOrWait(candidate, nowMs)
      }
    }

    this.#scheduleRefresh(nowMs)
  }

  /** Returns false if the pong answers no ping that we sent to this neighbour. */
  acceptPong(entry: RoutingEntry, token: number, nowMs: number): boolean {
    const ping = this.#pings.get(token)
    if (ping?.entry.neighbour !== entry.neighbour) {
      return false
    }

    this.#pings.delete(token)
    entry.onPingAnswered(nowMs - ping.sentAtMs)

    // The neighbour is alive and keeps its place, so the peer that was waiting is not needed.
    if (ping.candidate !== undefined) {
      this.#emit({ kind: 'releaseLink', neighbour: ping.candidate.neighbour })
    }

    return true
  }

  /**
   * Called when a neighbour leaves a request unanswered. A ping then shows whether the neighbour
   * itself is offline or the failure lies further along the path.
   */
  onRequestTimeout(entry: RoutingEntry, nowMs: number): void {
    entry.addFault()
    if (!this.#isPinged(entry)) {
      this.#ping(entry, undefined, nowMs)
    }
  }

  onWake(nowMs: number): void {
    this.#expirePings(nowMs)
    this.#refreshIfDue(nowMs)
  }

  /**
   * Notes which neighbours did not answer, and replaces those for which a peer is waiting.
   */
  #expirePings(nowMs: number): void {
    const overdue = [...this.#pings].filter(
      ([, { sentAtMs }]) => sentAtMs + MESH_PING_TIMEOUT_MS <= nowMs,
    )
    for (const [token] of overdue) {
      this.#pings.delete(token)
    }

    for (const [, { entry, candidate }] of overdue) {
      const wasRemoved = this.#table.get(entry.neighbour) !== entry
      if (wasRemoved) {
        continue
      }

      entry.onPingMissed()

      if (candidate === undefined) {
        continue
      }

      this.#emit({ kind: 'releaseLink', neighbour: entry.neighbour })
      this.#table.remove(entry.neighbour)
      this.#addOrWait(candidate, nowMs)
    }
  }

  #refreshIfDue(nowMs: number): void {
    if (this.#refreshAtMs > nowMs) {
      return
    }

    this.#refreshedAtMs = nowMs
    this.#emit({ kind: 'needsNeighbours', buckets: this.#table.emptyBuckets })
    this.#refreshAtMs = nowMs + MESH_REFRESH_MS
    this.#scheduleRefresh(nowMs)
  }

  /** Adds the peer. If its bucket is full, the peer waits while the oldest member is pinged. */
  #addOrWait(candidate: NewLink, nowMs: number): void {
    const { neighbour, node, roundTripMs } = candidate
    const outcome = this.#table.add(neighbour, node, roundTripMs, nowMs)
    if (outcome.kind === 'added') {
      return
    }

    // Only one new peer at a time can wait to replace a given neighbour.
    if (outcome.kind === 'bucketFull' && !this.#isPinged(outcome.oldest)) {
      this.#ping(outcome.oldest, candidate, nowMs)
    } else {
      this.#emit({ kind: 'releaseLink', neighbour })
    }
  }

  #isPinged(entry: RoutingEntry): boolean {
    return [...this.#pings.values()].some((ping) => ping.entry === entry)
  }

  #ping(entry: RoutingEntry, candidate: NewLink | undefined, nowMs: number): void {
    let token = randomU32(this.#random)
    while (this.#pings.has(token)) {
      token = (token + 1) >>> 0
    }

    this.#pings.set(token, { entry, sentAtMs: nowMs, candidate })
    this.#emit({
      kind: 'send',
      neighbour: entry.neighbour,
      bytes: encodeMesh({ kind: 'ping', token }),
    })
  }

  /** Schedules the next request for links, no sooner than MESH_REFRESH_MS after the last one. */
  #scheduleRefresh(nowMs: number): void {
    const needsMoreLinks =
      this.#table.size < MESH_NEAREST_WANTED || this.#table.emptyBuckets.length > 0
    const isScheduled = this.#refreshAtMs !== NEVER

    if (!needsMoreLinks) {
      this.#refreshAtMs = NEVER
    } else if (!isScheduled) {
      this.#refreshAtMs = Math.max(nowMs, this.#refreshedAtMs + MESH_REFRESH_MS)
    }
  }
}
