// Finds other nodes of the DHT's peer-to-peer mesh, on behalf of mesh.ts. Nodes meet in hidden
// rooms. The discovery machine (protocol/dht/mesh/discovery) decides which rooms to join, and which
// of their members to stay connected to. This file carries that out.
//
// Each room is identified by `bits`, the prefix that the node ids of its members share. A crowded
// room splits in two, and a few members stay behind as *markers* to tell new arrivals so.
//
// Our `Holder` asks the client's connection pool to keep those links open. A linked peer becomes a
// *neighbour* once it has sent its `hello`.

import * as t from '../../../protocol/core/base/codec.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { verifyNodeClaim } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { DiscoveryMachine } from '../../../protocol/dht/mesh/discovery/machine.ts'
import { neighbourhoodRoom } from '../../../protocol/dht/mesh/discovery/room-names.ts'
import type { Bits } from '../../../protocol/dht/mesh/discovery/room-view.ts'
import type { DiscoveryEffect, DiscoveryInput } from '../../../protocol/dht/mesh/discovery/types.ts'
import type { Holder, HolderListener } from '../../connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  MachineRunner,
  meet,
  nowMs,
  type SelectiveMeeting,
  setAlarm,
} from '../../core/index.ts'
import { getLinks } from '../../core/internals.ts'
import { type LocalNode, PRESENCE } from './node-id.ts'

/** A new link is released if the peer has not sent its mesh hello within this time. */
const HELLO_TIMEOUT_MS = 5_000
/** Timeout for joining a room, after which the join is treated as if the edge were unreachable. */
const JOIN_TIMEOUT_MS = 15_000

export class PeerDiscovery implements HolderListener {
  readonly #host: FeatureHost
  readonly #node: LocalNode
  readonly #machine: DiscoveryMachine
  readonly #runner: MachineRunner<DiscoveryInput, DiscoveryEffect>
  readonly #rooms = new Map<Bits, SelectiveMeeting>()
  /** The links that we hold. An endpoint is the one tab of the peer to which a link leads. */
  readonly #heldLinks = new Map<PeerId, { readonly endpoint: Endpoint; hasSentHello: boolean }>()
  #holder: Holder | undefined

  constructor(host: FeatureHost, node: LocalNode) {
    this.#host = host
    this.#node = node
    this.#machine = new DiscoveryMachine({
      self: node.id,
      random: Math.random,
      hasCapacity: () => this.#holder?.hasCapacity === true,
      isBackingOff: (peer) =>
        this.#findEndpoints(peer as PeerId).some((endpoint) =>
          this.#holder?.isBackingOff(endpoint),
        ),
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  begin(holder: Holder): void {
    this.#holder = holder
    this.#runner.dispatch({ kind: 'begin' })
  }

  /** The node id prefix of our own room, or undefined if we have not joined one. */
  get neighbourhood(): Bits | undefined {
    return this.#machine.neighbourhood
  }

  /** Looks for neighbours that belong in these empty buckets of the mesh's routing table. */
  fillBuckets(buckets: readonly number[]): void {
    this.#runner.dispatch({ kind: 'needsNeighbours', buckets })
  }

  /**
   * Called when a peer becomes a neighbour. The mesh keeps the link open if that link has a direct
   * connection or is establishing one.
   */
  onLinked(peer: PeerId, node: Uint8Array): void {
    const link = getLinks(this.#host).find(this.#heldLinks.get(peer)?.endpoint ?? peer)
    if (link?.hasOrAwaitsDirect === true) {
      this.#heldLinks.set(peer, { endpoint: link.endpoint, hasSentHello: true })
      this.#holder?.hold(link.endpoint)
    }

    this.#runner.dispatch({ kind: 'linked', peer, node })
  }

  onUnlinked(peer: PeerId): void {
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
    const heldLink = this.#heldLinks.get(id)
    if (state === 'failed') {
      this.#heldLinks.delete(id)
      this.#runner.dispatch({ kind: 'failed', peer: id })
    } else if (heldLink?.hasSentHello === false) {
      // The link works, but the peer has yet to send its hello. When it does, `onLinked` replaces
      // the entry.
      setAlarm(nowMs() + HELLO_TIMEOUT_MS, () => {
        const isStillWaiting = this.#heldLinks.get(id) === heldLink
        if (isStillWaiting) {
          this.release(id)
        }
      })
    }
  }

  /** Called by the pool when it is full, to choose the link to close. */
  leastUseful(endpoints: readonly Endpoint[]): Endpoint | undefined {
    const peer = this.#machine.leastUseful(endpoints.map(({ id }) => id))
    return endpoints.find(({ id }) => id === peer)
  }

  close(): void {
    this.#runner.stop()
    this.#holder?.close()

    for (const bits of [...this.#rooms.keys()]) {
      this.#leave(bits)
    }
  }

  #perform(effect: DiscoveryEffect): void {
    switch (effect.kind) {
      case 'join':
        return this.#join(effect.room)
      case 'leave':
        return this.#leave(effect.room)
      case 'setMarker':
        return this.#rooms.get(effect.room)?.setMetadata(this.#encodePresence(effect.isMarker))
      case 'connect':
        return this.#connect(effect.room, effect.peer as PeerId)
    }
  }

  #connect(bits: Bits, peer: PeerId): void {
    const endpoint = this.#rooms.get(bits)?.findEndpoint(peer)
    if (endpoint === undefined) {
      return this.#runner.dispatch({ kind: 'failed', peer })
    }

    this.#heldLinks.set(peer, { endpoint, hasSentHello: false })
    this.#holder?.hold(endpoint, () => this.#rooms.get(bits)?.connect(endpoint))
  }

  #findEndpoints(peer: PeerId): readonly Endpoint[] {
    return [...this.#rooms.values()].flatMap((room) => room.findEndpoint(peer) ?? [])
  }

  #encodePresence(isMarker: boolean): Uint8Array {
    return t.encode(PRESENCE, { isMarker, claim: this.#node.claim })
  }

  #join(bits: Bits): void {
    const room: SelectiveMeeting = meet(this.#host, neighbourhoodRoom(bits), {
      metadata: this.#encodePresence(false),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      accept: (member) => this.#accept(bits, room, member),
      joined: () => this.#runner.dispatch({ kind: 'joined', room: bits }),
      memberLeft: ({ id }) => {
        // A peer with several tabs is gone only when its last tab has left.
        if (room.findEndpoint(id) === undefined) {
          this.#runner.dispatch({ kind: 'memberLeft', room: bits, peer: id })
        }
      },
      closed: (reason) => {
        this.#rooms.delete(bits)
        this.#runner.dispatch({ kind: 'roomLost', room: bits, isFull: reason === 'room-full' })
      },
    })

    this.#rooms.set(bits, room)
  }

  #leave(bits: Bits): void {
    this.#rooms.get(bits)?.leave()
    this.#rooms.delete(bits)
  }

  /**
   * Accepts a member only if its node id has a valid proof of work, since any client can join the
   * room.
   */
  async #accept(bits: Bits, room: SelectiveMeeting, member: KnownMember): Promise<boolean> {
    const { suite, edge, report } = this.#host

    const presence = t.tryDecode(PRESENCE, member.metadata)
    if (presence === undefined) {
      report.dropped('unverified')
      return false
    }

    const checking = verifyNodeClaim(suite.hash, member.peer, presence.claim, edge.clock.dateMs())
    const node = await checking.catch(report.failure('checking a node id'))
    if (node === undefined) {
      report.dropped('unverified')
      return false
    }

    // The member may have left during the check.
    if (room.has(member)) {
      const verified = { peer: member.id, node, isMarker: presence.isMarker }
      this.#runner.dispatch({ kind: 'memberUpdated', room: bits, member: verified })
    }

    return true
  }
}
