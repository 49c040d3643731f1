// Finds other nodes of the mesh in hidden rooms, and holds links to some of them. `protocol/dht/mesh/discovery` decides which.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { checkNode } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { DISCOVERY_ENTER_MS, DISCOVERY_GREETING_MS } from '../../../protocol/dht/mesh/discovery/limits.ts'
import { DiscoveryMachine } from '../../../protocol/dht/mesh/discovery/machine.ts'
import { neighbourhoodRoom } from '../../../protocol/dht/mesh/discovery/room-names.ts'
import type { Bits, DiscoveryEffect, DiscoveryInput } from '../../../protocol/dht/mesh/discovery/types.ts'
import type { Holder, HolderListener } from '../../connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  MachineRunner,
  nowMs,
  type SelectiveRoom,
  setAlarm,
} from '../../core/index.ts'
import { decodePresence, encodePresence, type PlacedNode } from './node-id.ts'

export class PeerDiscovery implements HolderListener {
  readonly #host: FeatureHost
  readonly #node: PlacedNode
  readonly #machine: DiscoveryMachine
  readonly #runner: MachineRunner<DiscoveryInput, DiscoveryEffect>
  readonly #rooms = new Map<Bits, SelectiveRoom>()
  /** The tabs whose links the mesh holds. */
  readonly #held = new Map<PeerId, { readonly tab: Endpoint; isGreeted: boolean }>()
  #holder: Holder | undefined

  constructor(host: FeatureHost, node: PlacedNode) {
    this.#host = host
    this.#node = node
    this.#machine = new DiscoveryMachine({
      self: node.id,
      random: Math.random,
      hasPlace: () => this.#holder?.hasPlace === true,
      isBackingOff: (peer) => this.#tabsOf(peer as PeerId).some((tab) => this.#holder?.isBackingOff(tab)),
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  begin(holder: Holder): void {
    this.#holder = holder
    this.#runner.dispatch({ kind: 'begin' })
  }

  /** The first bits of the node ids in this client's neighbourhood. Undefined while it is in none. */
  get neighbourhood(): Bits | undefined {
    return this.#machine.neighbourhood
  }

  wanted(buckets: readonly number[]): void {
    this.#runner.dispatch({ kind: 'wanted', buckets })
  }

  /** The peer is a neighbour now. The mesh holds its link, unless it only goes through a room. */
  linked(peer: PeerId, node: Uint8Array): void {
    const link = this.#host.links.of(this.#held.get(peer)?.tab ?? peer)
    if (link?.isConnecting === true) {
      this.#held.set(peer, { tab: link.tab, isGreeted: true })
      this.#holder?.hold(link.tab)
    }
    this.#runner.dispatch({ kind: 'linked', peer, node })
  }

  unlinked(peer: PeerId): void {
    this.#runner.dispatch({ kind: 'unlinked', peer })
  }

  /** The mesh does not need the link to this peer. */
  release(peer: PeerId): void {
    const held = this.#held.get(peer)
    this.#held.delete(peer)
    if (held !== undefined) this.#holder?.release(held.tab, { avoid: true })
    this.#runner.dispatch({ kind: 'failed', peer })
  }

  changed({ id }: Endpoint, state: 'up' | 'suspected' | 'failed'): void {
    const held = this.#held.get(id)
    if (state === 'failed') {
      this.#held.delete(id)
      this.#runner.dispatch({ kind: 'failed', peer: id })
    } else if (held?.isGreeted === false)
      setAlarm(nowMs() + DISCOVERY_GREETING_MS, () => this.#held.get(id) === held && this.release(id))
  }

  leastUseful(tabs: readonly Endpoint[]): Endpoint | undefined {
    const peer = this.#machine.leastUseful(tabs.map(({ id }) => id))
    return tabs.find(({ id }) => id === peer)
  }

  close(): void {
    this.#runner.stop()
    this.#holder?.close()
    for (const bits of [...this.#rooms.keys()]) this.#leave(bits)
  }

  #perform(effect: DiscoveryEffect): void {
    switch (effect.kind) {
      case 'enter':
        return this.#join(effect.room, effect.isKeeper)
      case 'leave':
        return this.#leave(effect.room)
      case 'setKeeper':
        return this.#rooms.get(effect.room)?.describe(this.#presence(effect.isKeeper))
      case 'connect':
        return this.#connect(effect.room, effect.peer as PeerId)
    }
  }

  #connect(bits: Bits, peer: PeerId): void {
    const tab = this.#rooms.get(bits)?.tabOf(peer)
    if (tab === undefined) return this.#runner.dispatch({ kind: 'failed', peer })
    this.#held.set(peer, { tab, isGreeted: false })
    this.#holder?.hold(tab, () => this.#rooms.get(bits)?.connect(tab))
  }

  #tabsOf(peer: PeerId): readonly Endpoint[] {
    return [...this.#rooms.values()].flatMap((room) => room.tabOf(peer) ?? [])
  }

  #presence(isKeeper: boolean): Uint8Array {
    return encodePresence({ isKeeper, claim: this.#node.claim })
  }

  #join(bits: Bits, isKeeper: boolean): void {
    const room: SelectiveRoom = this.#host.links.joinRoom({
      name: neighbourhoodRoom(bits),
      metadata: this.#presence(isKeeper),
      joinTimeoutMs: DISCOVERY_ENTER_MS,
      accept: (member) => this.#accept(bits, room, member),
      joined: () => this.#runner.dispatch({ kind: 'entered', room: bits }),
      memberLeft: ({ id }) => {
        if (room.tabOf(id) === undefined) this.#runner.dispatch({ kind: 'gone', room: bits, peer: id })
      },
      closed: (reason) => {
        this.#rooms.delete(bits)
        this.#runner.dispatch({ kind: 'ended', room: bits, isFull: reason === 'room-full' })
      },
    })
    this.#rooms.set(bits, room)
  }

  #leave(bits: Bits): void {
    this.#rooms.get(bits)?.leave()
    this.#rooms.delete(bits)
  }

  /** Accepts members with a valid proof of work for their node id. Any client can join the room. */
  async #accept(bits: Bits, room: SelectiveRoom, member: KnownMember): Promise<boolean> {
    const { suite, clock, dropped } = this.#host
    const presence = decodePresence(member.metadata)
    const node =
      presence &&
      (await checkNode(suite.hash, member.peer, presence.claim, clock.dateMs()).catch(() => undefined))
    if (presence === undefined || node === undefined) {
      dropped('unverified')
      return false
    }
    const { isKeeper } = presence
    if (room.has(member))
      this.#runner.dispatch({ kind: 'seen', room: bits, member: { peer: member.id, node, isKeeper } })
    return true
  }
}
