// Runs this client as a node of the mesh, the peer-to-peer half of the DHT. It hosts the mesh
// machine, exchanges hellos with connected peers, and verifies records. The DHT queries the mesh
// alongside the edge, and relies on the mesh alone while no edge is reachable.
//
// A *node id* is a peer's position in the key space, and costs a proof of work (node-id.ts). A
// *neighbour* is a connected peer whose hello has proved its node id. An *item* is a record, or an
// entry which says that a peer provides some content. The machine treats both alike.
// peer-discovery.ts finds the peers to connect to, and mesh-queries.ts runs the DHT's requests.

import * as t from '../../../protocol/core/base/codec.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { verifyNodeClaim } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import { MESH_HELLO } from '../../../protocol/dht/mesh/messages.ts'
import type { MeshEffect, MeshInput } from '../../../protocol/dht/mesh/types.ts'
import type { NodeClaim } from '../../../protocol/dht/records/announcement.ts'
import type { DhtAnswer } from '../../../protocol/dht/types.ts'
import { type Holder, type HolderListener, openHolder } from '../../connections/index.ts'
import {
  type FeatureHost,
  getFeatureHost,
  MachineRunner,
  perPeer,
  type Waypost,
} from '../../core/index.ts'
import { getConnectivity } from '../../core/internals.ts'
import type { DhtSource, QueryOptions, SourceRequest } from '../queries.ts'
import { verifyItem } from './items.ts'
import { MeshQueries } from './mesh-queries.ts'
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
export function openMesh(waypost: Waypost): Mesh {
  const host = getFeatureHost(waypost, 'mesh')
  host.peers.requireRight('dht')
  const mesh = new Mesh(host, (listener) => openHolder(waypost, listener))
  void mesh.begin()

  return mesh
}

export class Mesh implements DhtSource {
  readonly #host: FeatureHost
  /** Opens our handle on the connection pool, which keeps links to chosen peers open. */
  readonly #openHolder: (listener: HolderListener) => Promise<Holder>
  readonly #connectedPeers = new Set<PeerId>()
  readonly #neighbourIds = new NeighbourIds()
  readonly #queries: MeshQueries
  #starting = Promise.resolve()
  /** Undefined until `begin` has our node id. */
  #running: RunningMesh | undefined

  constructor(host: FeatureHost, openHolder: (listener: HolderListener) => Promise<Holder>) {
    this.#host = host
    this.#openHolder = openHolder
    this.#queries = new MeshQueries(host, (input) => this.#running?.runner.dispatch(input))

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
    const { neighbours = 0, held = 0 } = this.#running?.machine ?? {}
    return { neighbours, held, neighbourhood: this.#running?.discovery?.neighbourhood }
  }

  #close(): void {
    this.#running?.runner.stop()
    this.#running?.discovery?.close()
    this.#queries.close()
  }

  // ---- neighbours -------------------------------------------------------------------------------

  onPeerChange(peer: PeerId, isConnected: boolean): void {
    if (isConnected) {
      this.#connectedPeers.add(peer)
      if (this.#neighbourIds.findId(peer) === undefined) {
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

    const neighbourId = this.#neighbourIds.findId(peer)
    if (neighbourId === undefined) {
      return this.#host.report.dropped('unknown-peer')
    }

    this.#running?.runner.dispatch({ kind: 'message', neighbour: neighbourId, bytes })
  }

  #removeNeighbour(peer: PeerId): void {
    const neighbourId = this.#neighbourIds.remove(peer)
    if (neighbourId === undefined) {
      return
    }

    this.#running?.runner.dispatch({ kind: 'unlinked', neighbour: neighbourId })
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
      const hasPeerLeft = error instanceof WaypostError && error.code === 'peer-unreachable'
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

    const neighbourId = this.#neighbourIds.add(peer)
    this.#running.runner.dispatch({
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
    if (this.status.neighbours === 0 || this.#queries.isAtLimit) {
      return undefined
    }

    return this.#queries.run(request, options)
  }

  // ---- effects of the machine -------------------------------------------------------------------

  #perform(effect: MeshEffect): void {
    switch (effect.kind) {
      case 'send': {
        const peer = this.#neighbourIds.findPeer(effect.neighbour)
        if (peer !== undefined) {
          this.#send(peer, effect.bytes)
        }
        return
      }

      case 'verify':
        void this.#verify(effect)
        return

      case 'done':
        return this.#queries.onLookupDone(effect.lookup, effect.result)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'needsNeighbours':
        return this.#running?.discovery?.fillBuckets(effect.buckets)

      case 'releaseLink': {
        const peer = this.#neighbourIds.findPeer(effect.neighbour)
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

    this.#running?.runner.dispatch({ kind: 'verified', task, item })
  }
}

/** The machine identifies each neighbour by a number, which is never reused. */
class NeighbourIds {
  readonly #idByPeer = new Map<PeerId, number>()
  readonly #peerById = new Map<number, PeerId>()
  #lastId = 0

  findId(peer: PeerId): number | undefined {
    return this.#idByPeer.get(peer)
  }

  findPeer(id: number): PeerId | undefined {
    return this.#peerById.get(id)
  }

  /** Gives the peer a new id, and returns it. */
  add(peer: PeerId): number {
    const id = ++this.#lastId
    this.#idByPeer.set(peer, id)
    this.#peerById.set(id, peer)
    return id
  }

  /** Returns the id that the peer had, or undefined if it was not a neighbour. */
  remove(peer: PeerId): number | undefined {
    const id = this.#idByPeer.get(peer)
    if (id !== undefined) {
      this.#idByPeer.delete(peer)
      this.#peerById.delete(id)
    }

    return id
  }
}
