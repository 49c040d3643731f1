// Simulates rooms and links for many discovery machines and their connection managers, without an
// edge or a network. It records the rooms and links of each node, and how often the node entered a
// room.

import { FEATURE_LINKS_MAX } from '../../../../protocol/core/webrtc/negotiation/limits.ts'
import {
  type DiscoveryEffect,
  type DiscoveryInput,
  DiscoveryMachine,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import type { RoomPrefix } from '../../../../protocol/dht/mesh/discovery/rooms.ts'
import { RoutingTable } from '../../../../protocol/dht/mesh/routing-table.ts'
import {
  ConnectionManager,
  type ManagerEffect,
  type ManagerInput,
} from '../../../../protocol/features/connections/manager/machine.ts'
import { DEFAULTS } from '../../../../protocol/features/connections/settings.ts'
import { fnv1a, Random } from '../../../sim/random.ts'
import { World } from '../../../sim/simulator.ts'

export const MESH = 'mesh'
const LINK_MS = 1_500
const ENTER_MS = 100
const REFRESH_MS = 30_000
const TICK_MS = 500

export class Node {
  readonly name: string
  readonly place: Uint8Array
  readonly discovery: DiscoveryMachine
  readonly pool: ConnectionManager
  readonly rooms = new Map<RoomPrefix, { isMarker: boolean }>()
  readonly linked = new Map<Node, number>()
  readonly making = new Set<Node>()
  /** The peak number of rooms that the node was in at once, and the total number that it joined. */
  peakRooms = 0
  entries = 0
  peakLinks = 0
  /** The nodes that this node's application is connected to. */
  readonly met = new Set<Node>()

  constructor(name: string, place: Uint8Array, random: () => number, nowMs: () => number) {
    this.name = name
    this.place = place
    this.pool = new ConnectionManager({
      // Links never go silent in this simulation, so the connection manager's health checks are
      // turned off.
      settings: { ...DEFAULTS, suspectMs: 1e9, failMs: 1e9 },
      links: () =>
        [...this.linked.keys()].map((other) => ({
          peer: other.name,
          isUp: true,
          receivedAtMs: nowMs(),
          isUsed: this.met.has(other),
        })),
      leastUseful: (_, peers) => this.discovery.leastUseful(peers),
    })

    this.discovery = new DiscoveryMachine({
      self: place,
      random,
      hasCapacity: () => this.pool.hasCapacity(MESH),
      isBackingOff: (peer) => this.pool.isBackingOff(peer, nowMs()),
    })
  }

  get connections(): number {
    return this.linked.size + this.making.size
  }
}

export class DiscoveryWorld {
  readonly #world = new World('discovery')
  readonly nodes = new Map<string, Node>()
  readonly #rooms = new Map<RoomPrefix, Set<Node>>()
  readonly #random: Random

  /** Number of node pairs, out of every ten, that cannot connect. */
  readonly #unconnectable: number
  lastLink = 0

  constructor(seed: number, unconnectable = 2) {
    this.#random = new Random(`meeting ${seed}`)
    this.#unconnectable = unconnectable
  }

  get nowMs(): number {
    return this.#world.nowMs
  }

  addNode(place = this.#random.bytes(32)): Node {
    const random = () => this.#random.below(2 ** 30) / 2 ** 30
    const node = new Node(`node ${this.nodes.size}`, place, random, () => this.nowMs)
    this.nodes.set(node.name, node)
    this.dispatch(node, { kind: 'begin' })

    return node
  }

  removeNode(node: Node): void {
    this.nodes.delete(node.name)

    for (const bits of [...node.rooms.keys()]) {
      this.#leaveRoom(node, bits)
    }

    for (const other of [...node.linked.keys()]) {
      this.unlink(node, other)
    }
  }

  runs(ms: number): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs; this.#world.runs(TICK_MS)) {
      for (const node of [...this.nodes.values()]) {
        if (this.nowMs % REFRESH_MS < TICK_MS) {
          this.dispatch(node, { kind: 'needsNeighbours', buckets: emptyBuckets(node) })
        }

        if ((node.discovery.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
          this.dispatch(node, { kind: 'wake' })
        }

        if ((node.pool.wakeAtMs ?? Number.POSITIVE_INFINITY) <= this.nowMs) {
          this.dispatchToPool(node, { kind: 'wake' })
        }
      }
    }
  }

  dispatch(node: Node, input: DiscoveryInput): void {
    if (this.nodes.get(node.name) !== node) {
      return
    }

    for (const effect of node.discovery.receive(input, this.nowMs)) {
      this.#perform(node, effect)
    }
  }

  dispatchToPool(node: Node, input: ManagerInput): void {
    if (this.nodes.get(node.name) !== node) {
      return
    }

    for (const effect of node.pool.receive(input, this.nowMs)) {
      this.#performForPool(node, effect)
    }
  }

  link(one: Node, other: Node): void {
    one.making.delete(other)

    if (one.linked.has(other)) {
      return
    }

    const id = ++this.lastLink
    for (const [a, b] of [
      [one, other],
      [other, one],
    ] as const) {
      a.linked.set(b, id)
      a.peakLinks = Math.max(a.peakLinks, a.linked.size)
      this.dispatch(a, { kind: 'linked', peer: b.name, node: b.place })
    }

    this.dispatchToPool(one, { kind: 'hold', holder: MESH, peer: other.name })
    this.dispatchToPool(other, { kind: 'hold', holder: MESH, peer: one.name })
  }

  unlink(one: Node, other: Node): void {
    for (const [a, b] of [
      [one, other],
      [other, one],
    ] as const) {
      if (a.linked.delete(b)) {
        this.dispatchToPool(a, { kind: 'wake' })
        this.dispatch(a, { kind: 'unlinked', peer: b.name })
      }
    }
  }

  residents(bits: RoomPrefix): number {
    return [...(this.#rooms.get(bits) ?? [])].filter(
      ({ discovery }) => discovery.neighbourhood === bits,
    ).length
  }

  #perform(node: Node, effect: DiscoveryEffect): void {
    switch (effect.kind) {
      case 'join':
        node.rooms.set(effect.room, { isMarker: false })
        node.peakRooms = Math.max(node.peakRooms, node.rooms.size)
        node.entries++
        this.#world.after(ENTER_MS, () => this.#entered(node, effect.room))
        return

      case 'leave':
        return this.#leaveRoom(node, effect.room)

      case 'setMarker': {
        node.rooms.set(effect.room, { isMarker: effect.isMarker })

        for (const other of this.#rooms.get(effect.room) ?? []) {
          this.#reportMember(other, effect.room, node)
        }

        return
      }

      case 'connect':
        return this.dispatchToPool(node, { kind: 'hold', holder: MESH, peer: effect.peer })
    }
  }

  #performForPool(node: Node, effect: ManagerEffect): void {
    if (effect.kind === 'state' && effect.state === 'failed') {
      this.dispatch(node, { kind: 'failed', peer: effect.peer })
    }

    const other = this.nodes.get(effect.peer)
    if (other === undefined) {
      return
    }

    if (effect.kind === 'close') {
      node.making.delete(other)
      this.unlink(node, other)
    } else if (effect.kind === 'connect' && this.#canConnect(node, other)) {
      node.making.add(other)
      this.#world.after(LINK_MS, () => {
        if (this.nodes.get(other.name) === other && this.nodes.get(node.name) === node) {
          this.link(node, other)
        }
      })
    }
  }

  #canConnect(one: Node, other: Node): boolean {
    const pair = [one.name, other.name].sort().join(' ')
    return other.connections < FEATURE_LINKS_MAX && fnv1a(pair) % 10 >= this.#unconnectable
  }

  #entered(node: Node, bits: RoomPrefix): void {
    if (!node.rooms.has(bits) || this.nodes.get(node.name) !== node) {
      return
    }

    const room = this.#rooms.get(bits) ?? new Set()
    this.#rooms.set(bits, room)

    for (const other of room) {
      this.#reportMember(node, bits, other)
    }

    this.dispatch(node, { kind: 'joined', room: bits })

    if (!node.rooms.has(bits)) {
      return
    }

    for (const other of room) {
      this.#reportMember(other, bits, node)
    }

    room.add(node)
  }

  #reportMember(to: Node, room: RoomPrefix, { name, place, rooms }: Node): void {
    if (to.name === name) {
      return
    }

    const isMarker = rooms.get(room)?.isMarker === true
    this.dispatch(to, {
      kind: 'memberUpdated',
      room,
      member: { peer: name, node: place, isMarker },
    })
  }

  #leaveRoom(node: Node, bits: RoomPrefix): void {
    node.rooms.delete(bits)

    const room = this.#rooms.get(bits)
    if (room?.delete(node) !== true) {
      return
    }

    for (const other of room) {
      this.dispatch(other, { kind: 'memberLeft', room: bits, peer: node.name })
    }
  }
}

export function emptyBuckets(node: Node): readonly number[] {
  const table = new RoutingTable(node.place)
  for (const [other, id] of node.linked) {
    table.add(id, other.place, undefined, 0)
  }

  return table.emptyBuckets
}
