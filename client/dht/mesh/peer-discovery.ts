// Finds other nodes of the mesh on behalf of mesh.ts. The discovery machine
// (protocol/dht/mesh/discovery) decides which hidden rooms to join, and which of their members to
// stay connected to. This file carries that out, and holds the links in the connection pool.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { verifyNodeClaim } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import {
  type DiscoveryEffect,
  type DiscoveryInput,
  DiscoveryMachine,
} from '../../../protocol/dht/mesh/discovery/machine.ts'
import { type RoomPrefix, toRoomName } from '../../../protocol/dht/mesh/discovery/rooms.ts'
import type { KnownMember } from '../../../protocol/rooms/client/roster.ts'
import type { Holder, HolderListener } from '../../features/connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  getLinks,
  MachineRunner,
  meet,
  nowMs,
  type SelectiveMeeting,
  setAlarm,
} from '../../host/index.ts'
import { type LocalNode, MEMBER_METADATA } from './node-id.ts'

/** A new link is released if the peer has not sent its mesh hello within this time. */
const HELLO_TIMEOUT_MS = 5_000
/** Timeout for joining a room, after which the join is treated as if the edge were unreachable. */
const JOIN_TIMEOUT_MS = 15_000

interface HeldLink {
  /** The one tab of the peer to which the link leads. */
  readonly endpoint: Endpoint
  readonly isNeighbour: boolean
}

export class PeerDiscovery implements HolderListener {
  readonly #host: FeatureHost
  readonly #localNode: LocalNode
  readonly #machine: DiscoveryMachine
  readonly #runner: MachineRunner<DiscoveryInput, DiscoveryEffect>
  /** Our membership of each room that we have joined, by the room's prefix. */
  readonly #meetings = new Map<RoomPrefix, SelectiveMeeting>()
  readonly #heldLinks = new Map<PeerId, HeldLink>()
  #holder: Holder | undefined

  private constructor(host: FeatureHost, localNode: LocalNode) {
    this.#host = host
    this.#localNode = localNode
    this.#machine = new DiscoveryMachine({
      self: localNode.id,
      random: Math.random,
      hasCapacity: () => this.#holder?.hasCapacity === true,
      isBackingOff: (peer) => this.#isBackingOff(peer as PeerId),
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  static async open(
    host: FeatureHost,
    localNode: LocalNode,
    openHolder: (listener: HolderListener) => Promise<Holder>,
  ): Promise<PeerDiscovery> {
    const discovery = new PeerDiscovery(host, localNode)
    discovery.#holder = await openHolder(discovery)
    return discovery
  }

  begin(): void {
    this.#runner.dispatch({ kind: 'begin' })
  }

  /** The node id prefix of our own room, or undefined if we have not joined one. */
  get neighbourhood(): RoomPrefix | undefined {
    return this.#machine.neighbourhood
  }

  /** Looks for neighbours that belong in these empty buckets of the mesh's routing table. */
  fillBuckets(buckets: readonly number[]): void {
    this.#runner.dispatch({ kind: 'needsNeighbours', buckets })
  }

  /** Keeps the link to the new neighbour open, unless that link is only relayed. */
  onNeighbourAdded(peer: PeerId, nodeId: Uint8Array): void {
    // If the peer has connected to us, we hold no link to it yet, and look one up by its id.
    const heldEndpoint = this.#heldLinks.get(peer)?.endpoint
    const link = getLinks(this.#host).find(heldEndpoint ?? peer)
    if (link?.hasOrAwaitsDirect === true) {
      this.#heldLinks.set(peer, { endpoint: link.endpoint, isNeighbour: true })
      this.#holder?.hold(link.endpoint)
    }

    this.#runner.dispatch({ kind: 'linked', peer, node: nodeId })
  }

  onNeighbourRemoved(peer: PeerId): void {
    this.#runner.dispatch({ kind: 'unlinked', peer })
  }

  /** Releases the link to a peer. The machine treats that as a failed connection. */
  release(peer: PeerId): void {
    const heldLink = this.#heldLinks.get(peer)
    this.#heldLinks.delete(peer)

    if (heldLink !== undefined) {
      this.#holder?.release(heldLink.endpoint, { avoid: true })
    }

    this.#runner.dispatch({ kind: 'failed', peer })
  }

  /** Called by the pool when the state of a held link changes. */
  changed({ id }: Endpoint, state: 'up' | 'suspected' | 'failed'): void {
    if (state === 'failed') {
      this.#heldLinks.delete(id)
      this.#runner.dispatch({ kind: 'failed', peer: id })
      return
    }

    // In both other states the link is open, so the peer's hello is due.
    const heldLink = this.#heldLinks.get(id)
    if (heldLink !== undefined && !heldLink.isNeighbour) {
      this.#releaseUnlessHelloArrives(id, heldLink)
    }
  }

  #releaseUnlessHelloArrives(peer: PeerId, heldLink: HeldLink): void {
    setAlarm(nowMs() + HELLO_TIMEOUT_MS, () => {
      // A hello, a failure or a new attempt would have replaced or removed the entry.
      if (this.#heldLinks.get(peer) === heldLink) {
        this.release(peer)
      }
    })
  }

  /** Called by the pool when it is full, to choose the link to close. */
  leastUseful(endpoints: readonly Endpoint[]): Endpoint | undefined {
    const peer = this.#machine.leastUseful(endpoints.map(({ id }) => id))
    return endpoints.find(({ id }) => id === peer)
  }

  close(): void {
    this.#runner.stop()
    this.#holder?.close()

    for (const prefix of [...this.#meetings.keys()]) {
      this.#leave(prefix)
    }
  }

  #perform(effect: DiscoveryEffect): void {
    switch (effect.kind) {
      case 'join':
        return this.#join(effect.room)
      case 'leave':
        return this.#leave(effect.room)
      case 'setMarker':
        return this.#meetings.get(effect.room)?.setMetadata(this.#encodeMetadata(effect.isMarker))
      case 'connect':
        return this.#connect(effect.room, effect.peer as PeerId)
    }
  }

  #connect(prefix: RoomPrefix, peer: PeerId): void {
    const endpoint = this.#meetings.get(prefix)?.findEndpoint(peer)
    if (endpoint === undefined) {
      return this.#runner.dispatch({ kind: 'failed', peer })
    }

    this.#heldLinks.set(peer, { endpoint, isNeighbour: false })

    // Joining one of these rooms does not connect us to its members. The pool calls this function
    // once it has capacity for another link.
    const requestConnection = () => this.#meetings.get(prefix)?.connect(endpoint)
    this.#holder?.hold(endpoint, requestConnection)
  }

  /** True if the pool is waiting before it tries one of the peer's tabs again. */
  #isBackingOff(peer: PeerId): boolean {
    const meetings = [...this.#meetings.values()]
    const endpoints = meetings.flatMap((meeting) => meeting.findEndpoint(peer) ?? [])
    return endpoints.some((endpoint) => this.#holder?.isBackingOff(endpoint))
  }

  #encodeMetadata(isMarker: boolean): Uint8Array {
    return t.encode(MEMBER_METADATA, { isMarker, claim: this.#localNode.claim })
  }

  #join(prefix: RoomPrefix): void {
    const meeting: SelectiveMeeting = meet(this.#host, toRoomName(prefix), {
      metadata: this.#encodeMetadata(false),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      accept: (member) => this.#accept(prefix, meeting, member),
      joined: () => this.#runner.dispatch({ kind: 'joined', room: prefix }),
      memberLeft: ({ id }) => {
        // A peer with several tabs is gone only when its last tab has left.
        if (meeting.findEndpoint(id) === undefined) {
          this.#runner.dispatch({ kind: 'memberLeft', room: prefix, peer: id })
        }
      },
      closed: (reason) => {
        this.#meetings.delete(prefix)
        this.#runner.dispatch({ kind: 'roomLost', room: prefix, isFull: reason === 'room-full' })
      },
    })

    this.#meetings.set(prefix, meeting)
  }

  #leave(prefix: RoomPrefix): void {
    this.#meetings.get(prefix)?.leave()
    this.#meetings.delete(prefix)
  }

  /**
   * Accepts a member only if its node id has a valid proof of work, since any client can join the
   * room.
   */
  async #accept(
    prefix: RoomPrefix,
    meeting: SelectiveMeeting,
    member: KnownMember,
  ): Promise<boolean> {
    const { suite, edge, report } = this.#host

    const metadata = t.tryDecode(MEMBER_METADATA, member.metadata)
    if (metadata === undefined) {
      report.dropped('unverified')
      return false
    }

    const checking = verifyNodeClaim(suite.hash, member.peer, metadata.claim, edge.clock.dateMs())
    const nodeId = await checking.catch(report.failure('checking a node id'))
    if (nodeId === undefined) {
      report.dropped('unverified')
      return false
    }

    // The member may have left during the check.
    if (meeting.has(member)) {
      const verified = { peer: member.id, node: nodeId, isMarker: metadata.isMarker }
      this.#runner.dispatch({ kind: 'memberUpdated', room: prefix, member: verified })
    }

    return true
  }
}
