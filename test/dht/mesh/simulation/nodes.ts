// Simulates many mesh nodes that run the client's own code over simulated links. New nodes connect
// to existing ones. When a node leaves, its neighbours notice either immediately or after a delay.
// Messages have latency, and some nodes are malicious.

import { DropCounts } from '../../../../protocol/core/base/drops.ts'
import { sharedBits } from '../../../../protocol/dht/key-space.ts'
import {
  type LinkedNode,
  leastUsefulPeer,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import { MeshNode } from '../../../../protocol/dht/mesh/machine.ts'
import {
  encodeMesh,
  isRequest,
  MESH_FRAME,
  tryDecodeMesh,
} from '../../../../protocol/dht/mesh/messages.ts'
import type {
  LookupResult,
  MeshConfig,
  MeshInput,
  VerifiedItem,
} from '../../../../protocol/dht/mesh/types.ts'
import type { Latency } from '../../../sim/latency.ts'
import type { Random } from '../../../sim/random.ts'
import { type ScheduledEvent, START_TIME_MS, type World } from '../../../sim/simulator.ts'
import { LINKS_MAX, MeetingPlaces, NEAREST } from './link-choice.ts'
import { forgedRecord, REAL_RECORD_BYTES, VERIFY_MS, verifyFakeRecord } from './records.ts'
import type { PeerSession, PeerSessions } from './sessions.ts'

/** Time taken to decrypt, process and encrypt a message. */
const HANDLING_MS = 1
const JITTER_SHARE = 0.1
/** Time that ICE and the handshake take for a new link. */
const LINKING_MS = 1_500
/**
 * Fraction of tabs that vanish without closing their links, which their neighbours notice only
 * later.
 */
const VANISH_SHARE = 0.3
const NOTICED_AFTER_MS = 5_000
const RELINK_MS = 2_000

export type Malice = 'drops' | 'lies'

export interface SimulatedMeshOptions {
  readonly peers: number
  readonly malice: Malice
  readonly paths?: number
  readonly pathsMax?: number
  /** After this time, peers make no new links. */
  readonly edgeGoneAtMs: number
}

interface Peer {
  readonly number: number
  readonly machine: MeshNode | undefined
  readonly links: Map<number, LinkedNode<number>>
  alarm: ScheduledEvent | undefined
}

interface LookupListener {
  readonly found: (item: VerifiedItem) => void
  readonly done: (result: LookupResult) => void
}

export class SimulatedMesh {
  readonly #world: World
  readonly #sessions: PeerSessions
  readonly #latency: Latency
  readonly #options: SimulatedMeshOptions
  readonly #random: Random
  readonly #places: MeetingPlaces
  readonly #peers = new Map<number, Peer>()
  readonly #listeners = new Map<number, LookupListener>()
  #nextLookup = 1
  readonly drops = new DropCounts()
  messages = 0
  bytes = 0

  constructor(
    world: World,
    sessions: PeerSessions,
    latency: Latency,
    options: SimulatedMeshOptions,
  ) {
    this.#world = world
    this.#sessions = sessions
    this.#latency = latency
    this.#options = options
    this.#random = world.random('crowd')
    this.#places = new MeetingPlaces(
      sessions,
      options.peers,
      {
        has: (a, b) => this.#peers.get(a)?.links.has(b) === true,
        linksOf: (a) => this.#countLinks(a),
        isFilled: (a, bucket) => this.#isFilled(a, bucket),
      },
      world.random('meeting'),
    )
  }

  get size(): number {
    return this.#peers.size
  }

  get meanLinks(): number {
    let links = 0
    for (const peer of this.#peers.values()) {
      links += peer.links.size
    }

    return links / this.#peers.size
  }

  isThere(number: number): boolean {
    return this.#peers.has(number)
  }

  /**
   * Starts the initial peers together with their links. All other peers arrive and leave at their
   * scheduled times.
   */
  start(): void {
    const first: number[] = []
    this.#sessions.all.forEach(({ fromMs, untilMs }, number) => {
      if (fromMs === 0) {
        this.#addPeer(number)
        first.push(number)
      } else {
        this.#world.at(START_TIME_MS + fromMs, () => this.#onArrival(number))
      }

      if (Number.isFinite(untilMs)) {
        this.#world.at(START_TIME_MS + untilMs, () => this.#onDeparture(number))
      }
    })

    for (const number of first) {
      for (const other of this.#places.atFirst(number)) {
        this.#link(number, other)
      }
    }
  }

  find(number: number, key: Uint8Array, thorough: boolean, listener: LookupListener): void {
    const lookup = this.#nextLookup++
    this.#listeners.set(lookup, listener)
    this.#dispatch(number, { kind: 'find', lookup, wanted: 'value', key, thorough })
  }

  put(
    number: number,
    key: Uint8Array,
    item: VerifiedItem,
    done: (result: LookupResult) => void,
  ): void {
    const lookup = this.#nextLookup++
    this.#listeners.set(lookup, { found: () => {}, done })
    this.#dispatch(number, { kind: 'put', lookup, itemKind: 'record', key, item })
  }

  publish(number: number, key: Uint8Array, item: VerifiedItem): void {
    this.#dispatch(number, { kind: 'publish', itemKind: 'record', key, item })
  }

  /** Returns 0 for a malicious node, which accepts every link. */
  #countLinks(number: number): number {
    const peer = this.#peers.get(number)
    return peer?.machine === undefined ? 0 : peer.links.size
  }

  #isFilled(number: number, bucket: number): boolean {
    const own = this.#sessions.node(number)
    for (const other of this.#peers.get(number)?.links.keys() ?? []) {
      if (sharedBits(own, this.#sessions.node(other)) === bucket) {
        return true
      }
    }

    return false
  }

  get #hasEdge(): boolean {
    return this.#world.passedMs < this.#options.edgeGoneAtMs
  }

  #addPeer(number: number): void {
    const { node, malicious } = this.#sessions.all[number] as PeerSession
    const random = this.#world.random(`mesh ${number}`)
    const { paths, pathsMax } = this.#options
    const config: MeshConfig = {
      self: node,
      random: () => random.unit(),
      ...(paths === undefined ? {} : { paths }),
      ...(pathsMax === undefined ? {} : { pathsMax }),
    }

    const machine = malicious ? undefined : new MeshNode(config)
    this.#peers.set(number, { number, machine, links: new Map(), alarm: undefined })
    this.#sessions.arrives(number)
  }

  #onArrival(number: number): void {
    if (!this.#hasEdge) {
      return
    }

    this.#addPeer(number)
    this.#linkLater(number, this.#places.atFirst(number))
  }

  #linkLater(number: number, others: readonly number[]): void {
    for (const other of others) {
      this.#world.after(LINKING_MS * (0.5 + this.#random.unit()), () => this.#link(number, other))
    }
  }

  #link(a: number, b: number): void {
    const [one, other] = [this.#peers.get(a), this.#peers.get(b)]
    if (one === undefined || other === undefined || one.links.has(b)) {
      return
    }

    one.links.set(b, { peer: b, node: this.#sessions.node(b), isInbound: false })
    other.links.set(a, { peer: a, node: this.#sessions.node(a), isInbound: true })

    const roundTripMs = 2 * this.#latency(`${a}`, `${b}`)
    this.#dispatch(a, { kind: 'linked', neighbour: b, node: this.#sessions.node(b), roundTripMs })
    this.#dispatch(b, { kind: 'linked', neighbour: a, node: this.#sessions.node(a), roundTripMs })
    this.#makeRoom(a)
    this.#makeRoom(b)
  }

  /**
   * Closes a link if the node is above its limit, as the client does. Malicious nodes have no
   * limit.
   */
  #makeRoom(number: number): void {
    if (this.#countLinks(number) <= LINKS_MAX) {
      return
    }

    const { links } = this.#peers.get(number) as Peer
    const other = leastUsefulPeer(this.#sessions.node(number), [...links.values()], NEAREST)
    if (other === undefined) {
      return
    }

    links.delete(other)
    this.#dispatch(number, { kind: 'unlinked', neighbour: other })
    this.#world.after(this.#latency(`${number}`, `${other}`), () => this.#onLinkLost(other, number))
  }

  #onDeparture(number: number): void {
    const peer = this.#peers.get(number)
    if (peer === undefined) {
      return
    }

    this.#peers.delete(number)
    this.#sessions.departs(number)
    peer.alarm?.cancel()

    const silentMs = this.#random.chance(VANISH_SHARE) ? NOTICED_AFTER_MS : 0
    for (const other of peer.links.keys()) {
      this.#world.after(silentMs + this.#latency(`${number}`, `${other}`), () =>
        this.#onLinkLost(other, number),
      )
    }
  }

  #onLinkLost(number: number, gone: number): void {
    const peer = this.#peers.get(number)
    if (peer === undefined) {
      return
    }

    peer.links.delete(gone)
    this.#dispatch(number, { kind: 'unlinked', neighbour: gone })
    this.#world.after(RELINK_MS, () => {
      if (this.#hasEdge && this.#peers.has(number)) {
        this.#linkLater(number, this.#places.inNeighbourhood(number))
      }
    })
  }

  #dispatch(number: number, input: MeshInput): void {
    const peer = this.#peers.get(number)
    if (peer?.machine === undefined) {
      return
    }

    for (const effect of peer.machine.receive(input, this.#world.nowMs)) {
      switch (effect.kind) {
        case 'send':
          this.#send(number, effect.neighbour, effect.bytes)
          break

        case 'verify': {
          const item = verifyFakeRecord(effect.key, effect.bytes, Number.POSITIVE_INFINITY)
          this.#world.after(VERIFY_MS, () =>
            this.#dispatch(number, { kind: 'verified', task: effect.task, item }),
          )
          break
        }

        case 'found':
          this.#listeners.get(effect.lookup)?.found(effect.item)
          break

        case 'done':
          this.#listeners.get(effect.lookup)?.done(effect.result)
          this.#listeners.delete(effect.lookup)
          break

        case 'needsNeighbours':
          if (this.#hasEdge) {
            this.#linkLater(number, this.#places.inBuckets(number, effect.buckets))
          }
          break

        case 'drop':
          this.drops.count(effect.reason)
          break

        case 'releaseLink':
          break
      }
    }

    this.#setAlarm(peer)
  }

  /**
   * Reschedules the peer's alarm only if it would otherwise fire too late, because an early alarm
   * is harmless.
   */
  #setAlarm(peer: Peer): void {
    const atMs = peer.machine?.wakeAtMs
    if (atMs === undefined || (peer.alarm !== undefined && peer.alarm.atMs <= atMs)) {
      return
    }

    peer.alarm?.cancel()
    peer.alarm = this.#world.at(atMs, () => {
      peer.alarm = undefined

      const dueMs = peer.machine?.wakeAtMs
      if (dueMs !== undefined && dueMs <= this.#world.nowMs) {
        this.#dispatch(peer.number, { kind: 'wake' })
      } else {
        this.#setAlarm(peer)
      }
    })
  }

  #send(from: number, to: number, bytes: Uint8Array): void {
    this.messages++
    const carriesRecord = bytes[0] === MESH_FRAME.record || bytes[0] === MESH_FRAME.store
    this.bytes += bytes.length + (carriesRecord ? REAL_RECORD_BYTES : 0)

    const ms =
      this.#latency(`${from}`, `${to}`) * (1 + JITTER_SHARE * this.#random.unit()) + HANDLING_MS
    this.#world.after(ms, () => {
      const peer = this.#peers.get(to)
      if (peer === undefined || !peer.links.has(from)) {
        return
      }

      if (peer.machine === undefined) {
        this.#answerMaliciously(to, from, bytes)
      } else {
        this.#dispatch(to, { kind: 'message', neighbour: from, bytes })
      }
    })
  }

  /**
   * Responds as a malicious node. A lying node denies having a record or returns a forged one, and
   * confirms copies that it did not store.
   */
  #answerMaliciously(liar: number, from: number, bytes: Uint8Array): void {
    const message = tryDecodeMesh(bytes)
    if (message === undefined) {
      return
    }

    if (message.kind === 'ping') {
      return this.#send(liar, from, encodeMesh({ kind: 'pong', token: message.token }))
    }

    if (!isRequest(message) || this.#options.malice === 'drops') {
      return
    }

    const { token, kind, key } = message
    const answer =
      kind === 'store'
        ? ({ kind: 'stored', token, hops: 3, copies: 10 } as const)
        : this.#random.chance(0.5)
          ? ({ kind: 'record', token, hops: 3, bytes: forgedRecord(key) } as const)
          : ({ kind: 'nodes', token, hops: 3, nodes: [] } as const)

    this.#send(liar, from, encodeMesh(answer))
  }
}
