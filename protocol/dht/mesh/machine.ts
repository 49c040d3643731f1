// The state machine of a mesh node. The mesh is a Kademlia-style DHT among peers. A browser cannot
// contact arbitrary nodes, so lookups are recursive: each node forwards a request to the neighbour
// closest to the key, and the answer travels back along the same path.
//
// This class keeps the node's own lookups (lookup.ts), which send nothing until they are advanced
// after each input. `RequestRouter` forwards requests, and `NodeState` holds what they share.
// README.md has the details.
//
// Invariants
// 1. Requests go only to neighbours, whose node ids have been verified. A node forwards each lookup
//    at most once.
// 2. An unanswered request is removed at its deadline. Every lookup that the host starts ends with
//    one `done`, unless the host cancels it.
// 3. Only verified records are stored or reported as found.
// 4. Neighbours can make this node use only a bounded amount of memory. There are limits on the
//    number of neighbours, pending requests, running verifications and stored records.

import { toBase64url } from '../../core/base/formats/encoding.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER, NO_BYTES } from '../../core/base/units.ts'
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
import { type Lookup, LookupPaths, type LookupPlan, PathTimeout, Search, Write } from './lookup.ts'
import { isRequest, tryDecodeMesh } from './messages.ts'
import { NodeState } from './node-state.ts'
import { RequestRouter } from './router.ts'
import {
  type ItemKind,
  type LookupId,
  type MeshConfig,
  type MeshEffect,
  type MeshInput,
  type Neighbour,
  NODE_BYTES,
  type VerifiedItem,
} from './types.ts'

/** The request that searches for each kind of target. */
const FIND_REQUESTS = { nodes: 'findNode', value: 'findValue', providers: 'getProviders' } as const

/**
 * Who has started a lookup. The host gives each of its lookups an id, under which it gets the
 * result. The republisher's lookups need none, because nobody waits for them.
 */
type LookupOrigin = LookupId | 'republisher'

export class MeshNode implements Machine<MeshInput, MeshEffect> {
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #config: MeshConfig

  /** Learns from all lookups how long a path normally takes. */
  readonly #pathTimeout = new PathTimeout()
  readonly #republisher = new MeshRepublisher()
  readonly #originByLookup = new Map<Lookup, LookupOrigin>()

  constructor(config: MeshConfig) {
    const { self, random } = config
    if (self.length !== NODE_BYTES) {
      throw new RangeError(`self has ${self.length} bytes, not ${NODE_BYTES}`)
    }

    this.#config = config
    this.#state = new NodeState(self, random)
    this.#router = new RequestRouter(this.#state)
  }

  /** Number of records and provider entries that the node stores for others. */
  get held(): number {
    return this.#state.store.itemCount
  }

  /** Number of requests that the node has answered from what it stores. */
  get answered(): number {
    return this.#router.answered
  }

  get neighbours(): number {
    return this.#state.routingTable.size
  }

  get wakeAtMs(): number | undefined {
    const timed = [
      this.#state.links,
      this.#router,
      this.#republisher,
      ...this.#originByLookup.keys(),
    ]
    const atMs = Math.min(...timed.map(({ wakeAtMs }) => wakeAtMs))

    return atMs === NEVER ? undefined : atMs
  }

  receive(input: MeshInput, nowMs: number): readonly MeshEffect[] {
    this.#state.beginInput(nowMs, this.#config.toWallClockMs?.(nowMs) ?? nowMs)

    this.#applyInput(input)
    this.#advanceLookups() // Any input may have finished a lookup, or let it go on.

    return this.#state.effects
  }

  #applyInput(input: MeshInput): void {
    const { links, nowMs } = this.#state
    switch (input.kind) {
      case 'linked':
        return links.onLinked(input, nowMs)

      case 'unlinked':
        links.onUnlinked(input.neighbour, nowMs)
        return this.#router.onUnlinked(input.neighbour)

      case 'message':
        return this.#onMessage(input.neighbour, input.bytes)

      case 'find':
        return this.#find(input)

      case 'put':
        return this.#put(input.lookup, input.itemKind, input.key, input.item)

      case 'cancel':
        return this.#cancelLookup(input.lookup)

      case 'publish': {
        const { itemKind, key, item } = input
        return this.#republisher.add({ itemKind, key: key.slice(), item }, nowMs)
      }

      case 'verified':
        return this.#state.finishVerification(input.task, input.item)

      case 'wake':
        links.onWake(nowMs)
        this.#router.onWake()
        return this.#republishDue()
    }
  }

  #onMessage(neighbour: Neighbour, bytes: Uint8Array): void {
    const { routingTable, links, nowMs } = this.#state
    const entry = routingTable.get(neighbour)
    if (entry === undefined) {
      return this.#state.drop('unknown-peer', neighbour)
    }

    // The rate limit comes before parsing, so that a flood costs little.
    if (!entry.admitMessage(bytes.length, nowMs)) {
      return this.#state.drop('rate-limited', neighbour)
    }

    const message = tryDecodeMesh(bytes)
    if (message === undefined) {
      return this.#state.penalize(entry, 'malformed')
    }

    if (isRequest(message)) {
      return this.#router.onRequest(entry, message)
    }

    switch (message.kind) {
      case 'ping':
        return this.#state.send(entry, { kind: 'pong', token: message.token })

      case 'pong':
        if (!links.acceptPong(entry, message.token, nowMs)) {
          this.#state.drop('stale', neighbour)
        }
        return

      default:
        return this.#router.onAnswer(entry, message)
    }
  }

  // ---- our own lookups --------------------------------------------------------------------------

  /** Adds a search for a key. A thorough one tries harder to get around malicious nodes. */
  #find({ lookup: id, wanted, key, thorough }: Extract<MeshInput, { kind: 'find' }>): void {
    const paths = this.#createPaths(id, {
      kind: FIND_REQUESTS[wanted],
      key,
      bytes: NO_BYTES,
      detours: thorough ? MESH_DETOURS_THOROUGH : MESH_DETOURS,
      initialParallelPaths: this.#config.paths ?? MESH_PATHS,
      totalPathsMax: this.#config.pathsMax ?? MESH_PATHS_MAX,
    })

    const onFound = (item: VerifiedItem) => this.#state.emit({ kind: 'found', lookup: id, item })
    this.#originByLookup.set(new Search(paths, this.#state, onFound), id)
  }

  /**
   * Adds a write, which stores an item at the nodes nearest to its key. Its number of paths is
   * fixed, because the configured numbers apply only to searches.
   */
  #put(origin: LookupOrigin, itemKind: ItemKind, key: Key, item: VerifiedItem): void {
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

  #cancelLookup(id: LookupId): void {
    for (const [lookup, origin] of this.#originByLookup) {
      if (origin === id) {
        this.#removeLookup(lookup)
      }
    }
  }

  /** Republishes the items that are due. Those beyond the limit are postponed. */
  #republishDue(): void {
    const { nowMs, dateMs, random } = this.#state
    while (this.#republishingCount < MESH_REPUBLISHING_MAX) {
      const due = this.#republisher.takeDue(nowMs, dateMs, random())
      if (due === undefined) {
        return
      }

      this.#put('republisher', due.itemKind, due.key, due.item)
    }

    this.#republisher.postpone(nowMs)
  }

  /** Lets each lookup take its next steps, and reports those that have finished. */
  #advanceLookups(): void {
    for (const [lookup, origin] of this.#originByLookup) {
      if (lookup.advance() === 'running') {
        continue
      }

      this.#removeLookup(lookup)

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

  #removeLookup(lookup: Lookup): void {
    this.#originByLookup.delete(lookup)
    lookup.close()
  }
}

// ---- the schedule for republishing this node's own records --------------------------------------

/**
 * Interval at which our own records are republished, with 25% jitter. After this interval, 15 of
 * the 20 nodes that hold a copy are still online on average, assuming that session lengths follow a
 * Weibull distribution with a mean of 24 minutes.
 */
export const MESH_REPUBLISH_MS = 600_000
/** Maximum number of records that a node republishes. Adding another throws a RangeError. */
const PUBLICATIONS_MAX = 256

interface MeshPublication {
  readonly itemKind: ItemKind
  readonly key: Key
  readonly item: VerifiedItem
}

/** How long a record that is due waits while too many others are being republished. */
const POSTPONEMENT_MS = 1_000

/**
 * Only a record's owner republishes it. Once the owner is offline, a record therefore lasts only
 * until it expires or the nodes that hold it have left.
 */
export class MeshRepublisher {
  readonly #publications = new Map<string, MeshPublication & { dueAtMs: number }>()

  get wakeAtMs(): number {
    let earliestMs = NEVER
    for (const { dueAtMs } of this.#publications.values()) {
      earliestMs = Math.min(earliestMs, dueAtMs)
    }

    return earliestMs
  }

  /** Adds a record, which is due for publication immediately. */
  add(publication: MeshPublication, nowMs: number): void {
    // A key can have both a record and a provider entry, for example when a peer publishes a value
    // and also provides it.
    const publicationId = publication.itemKind + toBase64url(publication.key)
    if (!this.#publications.has(publicationId) && this.#publications.size >= PUBLICATIONS_MAX) {
      throw new RangeError(`more than ${PUBLICATIONS_MAX} records are published`)
    }

    this.#publications.set(publicationId, { ...publication, dueAtMs: nowMs })
  }

  /** Delays the records that are due, because too many are already being republished. */
  postpone(nowMs: number): void {
    for (const publication of this.#publications.values()) {
      publication.dueAtMs = Math.max(publication.dueAtMs, nowMs + POSTPONEMENT_MS)
    }
  }

  /**
   * Returns a record that is due and schedules its next publication. `jitter` is a random number
   * from 0 to 1, which keeps records from all being republished at the same moment. `dateMs` is the
   * wall-clock time, by which expired records are discarded.
   */
  takeDue(nowMs: number, dateMs: number, jitter: number): MeshPublication | undefined {
    for (const [publicationId, publication] of this.#publications) {
      if (publication.item.expiresAtMs <= dateMs) {
        this.#publications.delete(publicationId)
      } else if (publication.dueAtMs <= nowMs) {
        publication.dueAtMs = nowMs + MESH_REPUBLISH_MS * (0.75 + jitter / 2)
        return publication
      }
    }

    return undefined
  }
}
