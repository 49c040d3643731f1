// The simulated network, which can delay, lose, duplicate and reorder packets, and can be
// partitioned. A `Connection` behaves like a WebSocket: it is ordered and reliable until it breaks,
// which may happen without a close event. `packet` behaves like an unreliable data channel, on
// which each packet is independent.

import type { Latency } from './latency.ts'
import type { Random } from './random.ts'
import type { World } from './simulator.ts'

export interface Conditions {
  /** Fraction of packets that are lost. Connections retransmit them after a delay. */
  readonly lossShare: number
  readonly duplicateShare: number
  /**
   * Maximum random delay that is added to each packet's latency. It causes packets to be reordered.
   */
  readonly jitterMs: number
}

export const GOOD_NETWORK: Conditions = { lossShare: 0, duplicateShare: 0, jitterMs: 1 }
export const POOR_NETWORK: Conditions = { lossShare: 0.05, duplicateShare: 0.02, jitterMs: 60 }

/** Approximate delay before a connection retransmits a lost packet. */
const RETRANSMIT_MS = 250
/** Retry interval of a connection during a partition. */
const RETRY_MS = 500

export class Network {
  readonly world: World
  conditions: Conditions
  readonly #latency: Latency
  readonly #random: Random
  #islands: ReadonlyMap<string, number> = new Map()

  constructor(world: World, conditions: Conditions, latency: Latency) {
    this.world = world
    this.conditions = conditions
    this.#latency = latency
    this.#random = world.random('network')
  }

  /**
   * Partitions the network, so that only nodes in the same island can reach each other. Unlisted
   * nodes form one more island.
   */
  partition(...islands: readonly (readonly string[])[]): void {
    const islandByNode = new Map<string, number>()
    for (const [index, names] of islands.entries()) {
      for (const name of names) {
        islandByNode.set(name, index + 1)
      }
    }

    this.#islands = islandByNode
  }

  heal(): void {
    this.partition()
  }

  reaches(from: string, to: string): boolean {
    return (this.#islands.get(from) ?? 0) === (this.#islands.get(to) ?? 0)
  }

  /** Returns how long the next packet takes if it is not lost. */
  delayMs(from: string, to: string): number {
    return this.#latency(from, to) + this.#random.unit() * this.conditions.jitterMs
  }

  lost(): boolean {
    return this.#random.chance(this.conditions.lossShare)
  }

  duplicated(): boolean {
    return this.#random.chance(this.conditions.duplicateShare)
  }

  /** Sends one packet. It may be lost, late, duplicated or out of order. */
  packet(from: string, to: string, arrives: () => void): void {
    for (let copies = this.duplicated() ? 2 : 1; copies > 0; copies--) {
      if (this.lost()) {
        continue
      }

      this.world.after(this.delayMs(from, to), () => {
        if (this.reaches(from, to)) {
          arrives()
        }
      })
    }
  }
}

export interface ConnectionEvents {
  message(data: Uint8Array | string): void
  /** Called once. `clean` is true if the other end closed the connection deliberately. */
  closed(code: number, reason: string, clean: boolean): void
}

/** A message, or a close frame. */
type SocketFrame =
  | { readonly data: Uint8Array | string }
  | { readonly code: number; readonly reason: string }

/** The WebSocket close code of a connection that has broken. */
const CLOSE_ABNORMAL = 1006

export class Connection {
  readonly a: ConnectionEnd
  readonly b: ConnectionEnd

  constructor(network: Network, a: string, b: string) {
    this.a = new ConnectionEnd(network, a, b)
    this.b = new ConnectionEnd(network, b, a)
    this.a.other = this.b
    this.b.other = this.a
  }

  /** Breaks the connection. Each end gets a close event after its own delay. */
  breaks(): void {
    this.a.break()
    this.b.break()
  }

  /** True if the end that opened the connection has died or lost its network. */
  get silent(): boolean {
    return this.a.silent
  }

  /** Stops delivering data without a close event, as if a cable had been unplugged. */
  goesSilent(): void {
    this.a.silence()
    this.b.silence()
  }
}

export class ConnectionEnd {
  events: ConnectionEvents | undefined
  other: ConnectionEnd | undefined
  readonly #network: Network
  readonly #name: string
  readonly #peer: string
  readonly #inFlight: { readonly atMs: number; readonly frame: SocketFrame }[] = []
  #isDeliveryScheduled = false
  #isClosed = false
  #isSilent = false

  constructor(network: Network, name: string, peer: string) {
    this.#network = network
    this.#name = name
    this.#peer = peer
  }

  send(data: Uint8Array | string): void {
    // Copy the data, because a room modifies relayed messages in place and shares one array among a
    // broadcast's recipients.
    if (!this.#isClosed) {
      this.#transmit({ data: typeof data === 'string' ? data : data.slice() })
    }
  }

  close(code = 1000, reason = ''): void {
    if (this.#isClosed) {
      return
    }

    this.#isClosed = true
    this.#transmit({ code, reason })
  }

  break(): void {
    this.#inFlight.length = 0
    this.#isSilent = true
    const { world } = this.#network
    world.after(this.#network.delayMs(this.#peer, this.#name), () =>
      this.#end(CLOSE_ABNORMAL, '', false),
    )
  }

  get silent(): boolean {
    return this.#isSilent
  }

  silence(): void {
    this.#isSilent = true
  }

  #transmit(frame: SocketFrame): void {
    const { world } = this.#network
    let delayMs = this.#network.delayMs(this.#name, this.#peer)

    while (this.#network.lost()) {
      delayMs += RETRANSMIT_MS
    }

    // A message cannot overtake the previous one.
    const previousAtMs = this.#inFlight.at(-1)?.atMs ?? 0
    this.#inFlight.push({ atMs: Math.max(previousAtMs, world.nowMs + delayMs), frame })
    this.#scheduleDelivery()
  }

  /** Delivers the next message in order. Waits while a partition separates the ends. */
  #scheduleDelivery(): void {
    const next = this.#inFlight[0]
    if (this.#isDeliveryScheduled || next === undefined) {
      return
    }

    this.#isDeliveryScheduled = true
    this.#network.world.at(next.atMs, () => {
      this.#isDeliveryScheduled = false

      if (this.#isSilent) {
        return
      }

      if (!this.#network.reaches(this.#name, this.#peer)) {
        this.#isDeliveryScheduled = true
        this.#network.world.after(RETRY_MS, () => {
          this.#isDeliveryScheduled = false
          this.#scheduleDelivery()
        })
        return
      }

      if (this.#inFlight[0] === next) {
        this.#inFlight.shift()
        this.other?.arrived(next.frame)
      }

      this.#scheduleDelivery()
    })
  }

  arrived(frame: SocketFrame): void {
    if ('data' in frame) {
      if (!this.#isClosed) {
        this.events?.message(frame.data)
      }

      return
    }

    // A close frame is echoed, unless it is itself the answer to ours.
    const hadClosed = this.#isClosed
    this.#end(frame.code, frame.reason, true)

    if (!hadClosed) {
      this.#transmit({ code: frame.code, reason: frame.reason })
    }
  }

  #end(code: number, reason: string, clean: boolean): void {
    this.#isClosed = true
    const { events } = this
    this.events = undefined
    events?.closed(code, reason, clean)
  }
}
