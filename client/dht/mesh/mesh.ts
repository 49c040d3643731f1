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
  /** The node id prefix of this client's neighbourhood, or undefined if it has not joined one. */
  readonly neighbourhood: string | undefined
}

/** The parts of the mesh that need our node id. */
interface RunningNode {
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
 * from those of the block exchange.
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
  /** The machine identifies each neighbour by a number, which is never reused. */
  readonly #neighbourByPeer = new Map<PeerId, number>()
  readonly #peerByNeighbour = new Map<number, PeerId>()
  #lastNeighbour = 0
  readonly #queries: MeshQueries
  #starting = Promise.resolve()
  /** Undefined until `begin` has our node id. */
  #node: RunningNode | undefined

  constructor(host: FeatureHost, openHolder: (listener: HolderListener) => Promise<Holder>) {
    this.#host = host
    this.#openHolder = openHolder
    this.#queries = new MeshQueries(host, (input) => this.#node?.runner.dispatch(input))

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
    const node = await loadLocalNode(owner, clock.dateMs(), signal)

    const { canConnect } = getConnectivity(this.#host)
    const discovery = canConnect ? new PeerDiscovery(this.#host, node) : undefined
    const holder = discovery === undefined ? undefined : await this.#openHolder(discovery)
    if (signal.aborted) {
      return
    }

    const machine = new MeshNode({ self: node.id, random: secureRandom, dateOf: clock.dateMs })
    const runner = new MachineRunner<MeshInput, MeshEffect>(machine, (effect) =>
      this.#perform(effect),
    )
    this.#node = { claim: node.claim, machine, runner, discovery }

    if (holder !== undefined) {
      discovery?.begin(holder)
    }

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
    return this.#node?.claim
  }

  get status(): MeshStatus {
    const { neighbours = 0, held = 0 } = this.#node?.machine ?? {}
    return { neighbours, held, neighbourhood: this.#node?.discovery?.neighbourhood }
  }

  #close(): void {
    this.#node?.runner.stop()
    this.#node?.discovery?.close()
    this.#queries.close()
  }

  // ---- neighbours -------------------------------------------------------------------------------

  onPeerChange(peer: PeerId, isConnected: boolean): void {
    if (isConnected) {
      this.#connectedPeers.add(peer)
      if (!this.#neighbourByPeer.has(peer)) {
        this.#sendHello(peer, { wantsAnswer: true })
      }
    } else {
      this.#connectedPeers.delete(peer)
      this.#removeNeighbour(peer)
    }
  }

  onMessage(peer: PeerId, bytes: Uint8Array): void {
    if (bytes[0] === MESH_HELLO) {
      this.#onHello(peer, bytes)
      return
    }

    const neighbour = this.#neighbourByPeer.get(peer)
    if (neighbour === undefined) {
      return this.#host.report.dropped('unknown-peer')
    }

    this.#node?.runner.dispatch({ kind: 'message', neighbour, bytes })
  }

  #removeNeighbour(peer: PeerId): void {
    const neighbour = this.#neighbourByPeer.get(peer)
    if (neighbour === undefined) {
      return
    }

    this.#neighbourByPeer.delete(peer)
    this.#peerByNeighbour.delete(neighbour)
    this.#node?.runner.dispatch({ kind: 'unlinked', neighbour })
    this.#node?.discovery?.onUnlinked(peer)
  }

  #sendHello(peer: PeerId, { wantsAnswer }: { readonly wantsAnswer: boolean }): void {
    if (this.#node !== undefined) {
      this.#send(peer, t.encode(HELLO, { wantsAnswer, claim: this.#node.claim }))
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
    const node = await verifyNodeClaim(suite.hash, parsePeerId(peer), hello.claim, dateMs)
    if (node === undefined) {
      return this.#host.report.dropped('unverified')
    }

    if (this.#node === undefined || signal.aborted) {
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

    const neighbour = ++this.#lastNeighbour
    this.#neighbourByPeer.set(peer, neighbour)
    this.#peerByNeighbour.set(neighbour, peer)

    this.#node.runner.dispatch({ kind: 'linked', neighbour, node, roundTripMs: undefined })
    this.#node.discovery?.onLinked(peer, node)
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
        const peer = this.#peerByNeighbour.get(effect.neighbour)
        if (peer !== undefined) {
          this.#send(peer, effect.bytes)
        }
        return
      }

      case 'verify':
        this.#verify(effect)
        return

      case 'done':
        return this.#queries.onLookupDone(effect.lookup, effect.result)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'needsNeighbours':
        return this.#node?.discovery?.fillBuckets(effect.buckets)

      case 'releaseLink': {
        const peer = this.#peerByNeighbour.get(effect.neighbour)
        if (peer !== undefined) {
          this.#node?.discovery?.release(peer)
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
    const item = await verifyItem(this.#host.suite, itemKind, key, bytes, dateMs)

    this.#node?.runner.dispatch({ kind: 'verified', task, item })
  }
}
