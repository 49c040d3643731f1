// Runs this client as a node of the mesh. It hosts the mesh machine, exchanges hellos with
// connected peers, and turns each request of the DHT into one or more lookups. The DHT queries the
// mesh alongside the edge, and reads from the mesh alone while no edge is reachable.
// peer-discovery.ts finds the peers to connect to.

import { hasErrorCode } from '../../../protocol/core/base/errors.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { verifyProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { verifyNodeClaim } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { MESH_LOOKUPS_MAX } from '../../../protocol/dht/mesh/limits.ts'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import { MESH_HELLO } from '../../../protocol/dht/mesh/messages.ts'
import type {
  ItemKind,
  LookupResult,
  LookupTarget,
  MeshEffect,
  MeshInput,
  VerifiedItem,
} from '../../../protocol/dht/mesh/types.ts'
import type { NodeClaim } from '../../../protocol/dht/records/announcement.ts'
import {
  type DhtAnswer,
  isDhtRefusal,
  recordExpiryMs,
  refusal,
} from '../../../protocol/dht/types.ts'
import { type Holder, type HolderListener, openHolder } from '../../features/connections/index.ts'
import {
  type BaseWaypost,
  type FeatureHost,
  getConnectivity,
  getFeatureHost,
  MachineRunner,
  perPeer,
} from '../../host/index.ts'
import type { DhtSource, QueryOptions, SourceRequest } from '../queries.ts'
import {
  providedKeyToItem,
  recordToItem,
  toProvidersAnswer,
  toRecordAnswer,
  verifyItem,
} from './items.ts'
import { HELLO, loadLocalNode } from './node-id.ts'
import { PeerDiscovery } from './peer-discovery.ts'

/**
 * How long we wait for our node id to be generated before we publish an announcement without it.
 * The weekly proof of work takes about a second, or ten seconds on a slow device.
 */
const MESH_NODE_ID_WAIT_MS = 10_000

export interface MeshStatus {
  /** Number of peers that exchange records with this client. */
  readonly neighbours: number
  /** Number of records and providers that this client stores for others. */
  readonly held: number
  /** Number of lookups that it has answered with those. */
  readonly answered: number
  /**
   * The node id prefix of the room in which this client finds nearby nodes, if it has joined one.
   */
  readonly neighbourhood: string | undefined
}

/** The parts of the mesh that need our node id. */
interface RunningMesh {
  readonly claim: NodeClaim
  readonly machine: MeshNode
  readonly runner: MachineRunner<MeshInput, MeshEffect>
  /** Undefined on a platform that cannot make direct connections. */
  readonly discovery: PeerDiscovery | undefined
}

/**
 * Like Math.random, but unpredictable. An attacker who guessed a lookup's id could make other nodes
 * refuse that lookup.
 */
function secureRandom(): number {
  const [value = 0] = crypto.getRandomValues(new Uint32Array(1))
  return value / 2 ** 32
}

/**
 * Joins the mesh. The mesh has its own feature host, so that its messages and status are separate
 * from those of the rest of the DHT.
 */
export function openMesh(waypost: BaseWaypost): Mesh {
  const host = getFeatureHost(waypost, 'mesh')
  host.peers.requireRight('dht')
  const mesh = new Mesh(host, (listener) => openHolder(waypost, listener))
  void mesh.begin()

  return mesh
}

/**
 * Maximum number of keys in a provider list that is published in the mesh. For each key, the list's
 * 5 KB signed head is sent to twenty nodes.
 */
const MESH_PROVIDED_MAX = 16

const EMPTY_RESULT: LookupResult = { items: [], nodes: [], copies: 0, hops: 0, paths: 0 }

export class Mesh implements DhtSource {
  readonly #host: FeatureHost
  /** Opens our handle on the connection pool, which keeps links to chosen peers open. */
  readonly #openHolder: (listener: HolderListener) => Promise<Holder>
  readonly #connectedPeers = new Set<PeerId>()
  /** The machine identifies each neighbour by a number, which is never reused. */
  readonly #neighbourIdByPeer = new Map<PeerId, number>()
  readonly #peerByNeighbourId = new Map<number, PeerId>()
  #lastNeighbourId = 0
  #starting = Promise.resolve()
  /** Undefined until `begin` has our node id. */
  #running: RunningMesh | undefined
  readonly #lookupResolvers = new Map<number, (result: LookupResult) => void>()
  #lastLookupId = 0

  constructor(host: FeatureHost, openHolder: (listener: HolderListener) => Promise<Holder>) {
    this.#host = host
    this.#openHolder = openHolder

    host.peers.onChange(perPeer((peer, isConnected) => this.onPeerChange(peer, isConnected)))
    host.peers.onMessage((from, bytes) => this.onMessage(from.id, bytes))
    host.report.status(() => this.status)
    host.signal.addEventListener('abort', () => this.#close(), { once: true })
  }

  /**
   * Loads or generates this client's node id, and then sends a hello to every connected peer. A
   * failure is reported, and leaves the DHT with the edge alone.
   */
  begin(): Promise<void> {
    this.#starting = this.#begin().catch(this.#host.report.failure('joining the mesh'))
    return this.#starting
  }

  async #begin(): Promise<void> {
    const { suite, self, storage, signal, report } = this.#host
    const { clock } = this.#host.edge
    const onStorageError = report.failure('caching our node id')
    const owner = { hash: suite.hash, peer: self.bytes, storage, onStorageError }
    const localNode = await loadLocalNode(owner, clock.dateMs(), signal)

    const { canConnect } = getConnectivity(this.#host)
    const discovery = canConnect
      ? await PeerDiscovery.open(this.#host, localNode, this.#openHolder)
      : undefined
    if (signal.aborted) {
      return
    }

    const machine = new MeshNode({
      self: localNode.id,
      random: secureRandom,
      toWallClockMs: clock.dateMs,
    })
    const runner = new MachineRunner<MeshInput, MeshEffect>(machine, (effect) =>
      this.#perform(effect),
    )
    this.#running = { claim: localNode.claim, machine, runner, discovery }
    discovery?.begin()

    // These peers connected before we had a node id to put in a hello.
    for (const peer of this.#connectedPeers) {
      this.#sendHello(peer, { wantsAnswer: true })
    }
  }

  /**
   * Resolves to the proof of this client's node id, or to undefined if generating it takes too
   * long.
   */
  async waitForNodeClaim(): Promise<NodeClaim | undefined> {
    await withDeadline(this.#starting, MESH_NODE_ID_WAIT_MS, () => undefined)
    return this.#running?.claim
  }

  get status(): MeshStatus {
    const { neighbours = 0, held = 0, answered = 0 } = this.#running?.machine ?? {}
    return { neighbours, held, answered, neighbourhood: this.#running?.discovery?.neighbourhood }
  }

  #close(): void {
    this.#running?.runner.stop()
    this.#running?.discovery?.close()

    // The running lookups end as if they had found and stored nothing.
    for (const resolve of this.#lookupResolvers.values()) {
      resolve(EMPTY_RESULT)
    }

    this.#lookupResolvers.clear()
  }

  // ---- neighbours -------------------------------------------------------------------------------

  onPeerChange(peer: PeerId, isConnected: boolean): void {
    if (isConnected) {
      this.#connectedPeers.add(peer)
      if (!this.#neighbourIdByPeer.has(peer)) {
        this.#sendHello(peer, { wantsAnswer: true })
      }
    } else {
      this.#connectedPeers.delete(peer)
      this.#removeNeighbour(peer)
    }
  }

  onMessage(peer: PeerId, bytes: Uint8Array): void {
    if (bytes[0] === MESH_HELLO) {
      this.#onHello(peer, bytes).catch(this.#host.report.failure('checking a node id'))
      return
    }

    const neighbourId = this.#neighbourIdByPeer.get(peer)
    if (neighbourId === undefined) {
      return this.#host.report.dropped('unknown-peer')
    }

    this.#dispatch({ kind: 'message', neighbour: neighbourId, bytes })
  }

  #removeNeighbour(peer: PeerId): void {
    const neighbourId = this.#neighbourIdByPeer.get(peer)
    if (neighbourId === undefined) {
      return
    }

    this.#neighbourIdByPeer.delete(peer)
    this.#peerByNeighbourId.delete(neighbourId)

    this.#dispatch({ kind: 'unlinked', neighbour: neighbourId })
    this.#running?.discovery?.onNeighbourRemoved(peer)
  }

  #sendHello(peer: PeerId, { wantsAnswer }: { readonly wantsAnswer: boolean }): void {
    if (this.#running !== undefined) {
      this.#send(peer, t.encode(HELLO, { wantsAnswer, claim: this.#running.claim }))
    }
  }

  /**
   * Sends a message without retrying. If the message is lost, the machine tries another neighbour.
   */
  #send(peer: PeerId, bytes: Uint8Array): void {
    this.#host.peers.send(peer, bytes).catch((error: unknown) => {
      // Neighbours come and go all the time, so that is no failure of ours.
      const hasPeerLeft = hasErrorCode(error, 'peer-unreachable')
      if (!hasPeerLeft) {
        this.#host.report.failure('sending to a neighbour')(error)
      }
    })
  }

  /** Makes the peer a neighbour if the proof of work for its node id is valid. */
  async #onHello(peer: PeerId, bytes: Uint8Array): Promise<void> {
    const hello = t.tryDecode(HELLO, bytes)
    if (hello === undefined) {
      return this.#host.report.dropped('malformed')
    }

    const { suite, signal } = this.#host
    const dateMs = this.#host.edge.clock.dateMs()
    const peerNodeId = await verifyNodeClaim(suite.hash, parsePeerId(peer), hello.claim, dateMs)
    if (peerNodeId === undefined) {
      return this.#host.report.dropped('unverified')
    }

    if (this.#running === undefined || signal.aborted) {
      return
    }

    // The peer may have disconnected while its node id was being checked. It will send a new hello
    // when it reconnects.
    if (!this.#connectedPeers.has(peer)) {
      return this.#host.report.dropped('unknown-peer')
    }

    if (hello.wantsAnswer) {
      this.#sendHello(peer, { wantsAnswer: false })
    }

    // A second hello means that the peer restarted, or has a new node id.
    this.#removeNeighbour(peer)

    const neighbourId = ++this.#lastNeighbourId
    this.#neighbourIdByPeer.set(peer, neighbourId)
    this.#peerByNeighbourId.set(neighbourId, peer)

    this.#dispatch({
      kind: 'linked',
      neighbour: neighbourId,
      node: peerNodeId,
      roundTripMs: undefined,
    })
    this.#running.discovery?.onNeighbourAdded(peer, peerNodeId)
  }

  // ---- queries ----------------------------------------------------------------------------------

  /** Resolves to undefined, meaning no answer, if the node has no neighbours or is too busy. */
  async query(request: SourceRequest, options: QueryOptions): Promise<DhtAnswer | undefined> {
    if (this.status.neighbours === 0 || this.#lookupResolvers.size >= MESH_LOOKUPS_MAX) {
      return undefined
    }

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

  #onLookupDone(lookup: number, result: LookupResult): void {
    const resolve = this.#lookupResolvers.get(lookup)
    this.#lookupResolvers.delete(lookup)
    resolve?.(result)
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

  // ---- effects of the machine -------------------------------------------------------------------

  #dispatch(input: MeshInput): void {
    this.#running?.runner.dispatch(input)
  }

  #perform(effect: MeshEffect): void {
    switch (effect.kind) {
      case 'send': {
        const peer = this.#peerByNeighbourId.get(effect.neighbour)
        if (peer !== undefined) {
          this.#send(peer, effect.bytes)
        }
        return
      }

      case 'verify':
        void this.#verify(effect)
        return

      case 'done':
        return this.#onLookupDone(effect.lookup, effect.result)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'needsNeighbours':
        return this.#running?.discovery?.fillBuckets(effect.buckets)

      case 'releaseLink': {
        const peer = this.#peerByNeighbourId.get(effect.neighbour)
        if (peer !== undefined) {
          this.#running?.discovery?.release(peer)
        }
        return
      }

      case 'found':
        return // The `done` effect delivers the same item in its result.
    }
  }

  async #verify(effect: Extract<MeshEffect, { kind: 'verify' }>): Promise<void> {
    const { task, itemKind, key, bytes } = effect
    const dateMs = this.#host.edge.clock.dateMs()

    // The machine needs an answer, so an item that we fail to verify counts as invalid.
    const verifying = verifyItem(this.#host.suite, itemKind, key, bytes, dateMs)
    const item = await verifying.catch(this.#host.report.failure('verifying a record'))

    this.#dispatch({ kind: 'verified', task, item })
  }
}
