// Simulates clients around one edge, and records all messages. It checks that each message arrives
// once and in order, and measures how long clients keep seeing a peer that has left.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import type { Lane } from '../../protocol/core/wire/frames.ts'
import { Client, type ClientListener } from './client-host.ts'
import { EdgeNode } from './edge-node.ts'
import type { ClientKeys } from './keyring.ts'
import { type Latency, seededLatency } from './latency.ts'
import { type Conditions, GOOD_NETWORK, Network } from './network.ts'
import type { Random } from './random.ts'
import { World } from './simulator.ts'

const ROOM = 'town'

interface SentMessage {
  readonly by: Client
  readonly to: string
  readonly text: string
  outcome: 'acknowledged' | 'timeout' | 'abandoned' | 'withdrawn' | undefined
  deliveries: number
}

export interface RoomSimulationOptions {
  readonly conditions?: Conditions
  readonly latency?: Latency
  /** Returns the keys of the client with this name. With keys, its links are encrypted. */
  readonly keysOf?: (name: string) => ClientKeys
}

export class RoomSimulation {
  readonly world: World
  readonly network: Network
  readonly edge: EdgeNode
  readonly random: Random
  readonly alive = new Map<string, Client>()
  readonly sent: SentMessage[] = []
  readonly #keysOf: RoomSimulationOptions['keysOf']
  readonly #generations = new Map<string, number>()
  /** The time at which each client ended, keyed by connection id. Running clients have no entry. */
  readonly #goneAtMs = new Map<string, number>()
  /** The number of overlapping outages of each client that is cut off. */
  readonly #cutOff = new Map<string, number>()
  /** The last send id that was delivered on each lane of each link. */
  readonly #lastSendIds = new Map<string, number>()
  #oldestGhostMs = 0
  /** Errors from callbacks and promises, which the test must throw itself. */
  readonly failures: unknown[] = []
  /** Number of times that a client saw another client leave. */
  departures = 0

  constructor(seed: number | string, options: RoomSimulationOptions = {}) {
    this.world = new World(seed)
    this.#keysOf = options.keysOf
    this.random = this.world.random('scenario')

    const latency = options.latency ?? seededLatency(this.world.random('map'))
    this.network = new Network(this.world, options.conditions ?? GOOD_NETWORK, latency)
    this.edge = new EdgeNode(this.network)
  }

  /** The longest time for which a client kept seeing a peer that had left. */
  get oldestGhostMs(): number {
    return this.#oldestGhostMs
  }

  joins(name: string): Client {
    const generation = (this.#generations.get(name) ?? 0) + 1
    this.#generations.set(name, generation)

    const client = new Client(
      this.edge,
      ROOM,
      name,
      generation,
      this.#listener,
      this.#keysOf?.(name),
    )

    this.#goneAtMs.delete(client.id)
    this.alive.set(name, client)
    this.world.trace(name, `starts generation ${generation}`)

    return client.joins()
  }

  leaves(name: string): void {
    this.#client(name).leaves()
    this.#recordExit(name)
  }

  vanishes(name: string): void {
    this.#client(name).vanishes()
    this.#recordExit(name)
  }

  /** Reloads the page. The same peer joins again after 300 ms, with a new session. */
  reloads(name: string): void {
    this.leaves(name)
    this.world.after(300, () => {
      if (!this.alive.has(name)) {
        this.joins(name)
      }
    })
  }

  /**
   * Disconnects a client from the network for `ms`. Afterwards its device reports a network change,
   * as browsers do.
   */
  cutsOff(client: Client, ms: number): void {
    this.#cutOff.set(client.name, (this.#cutOff.get(client.name) ?? 0) + 1)
    this.#isolateCutOffClients()
    this.world.after(ms, () => {
      const remaining = (this.#cutOff.get(client.name) ?? 1) - 1
      if (remaining === 0) {
        this.#cutOff.delete(client.name)
      } else {
        this.#cutOff.set(client.name, remaining)
      }

      this.#isolateCutOffClients()
      client.networkChanges()
    })
  }

  #isolateCutOffClients(): void {
    const islands = [...this.#cutOff.keys()].map((name) => [name])
    this.network.partition(...islands)
  }

  someone(): Client {
    return this.random.pick([...this.alive.values()])
  }

  /** Returns false if the sender does not see the recipient. */
  sends(from: Client, to: Client, lane: Lane, bytes = 0, ttlMs = 300_000): boolean {
    const sendId = this.sent.length
    const text = `${sendId} ${'.'.repeat(bytes)}`
    if (!from.sends(to.id, sendId, lane, utf8(text), ttlMs)) {
      return false
    }

    this.sent.push({ by: from, to: to.id, text, outcome: undefined, deliveries: 0 })
    return true
  }

  readonly #listener: ClientListener = {
    delivered: (to, from, lane, data) => this.#delivered(to, from, lane, data),
    settled: (by, sendId, outcome) => {
      const sent = this.sent[sendId]
      if (sent?.by !== by) {
        throw new Error(`message ${sendId} settled at ${by.name}, which never sent it`)
      }

      if (sent.outcome !== undefined) {
        throw new Error(`message ${sendId} settled twice`)
      }

      if (outcome === 'acknowledged' && sent.deliveries === 0) {
        throw new Error(`message ${sendId} was acknowledged but never delivered`)
      }

      sent.outcome = outcome
    },
    departed: () => {
      this.departures++
    },
    failed: (error) => {
      this.failures.push(error)
    },
    broadcast: (to, from, payload) =>
      this.world.trace(to.name, `broadcast of ${from.slice(-8)}: ${payload.length}`),
  }

  #delivered(to: Client, from: string, lane: Lane, data: Uint8Array): void {
    const text = new TextDecoder().decode(data)
    const sendId = Number.parseInt(text, 10)
    const sent = this.sent[sendId]
    this.world.trace(to.name, `receives ${sendId} on ${lane}`)

    if (sent === undefined || sent.text !== text) {
      throw new Error(`${to.name} received a message that was never sent: ${text}`)
    }

    if (sent.by.id !== from || sent.to !== to.id) {
      throw new Error(`message ${sendId} reached ${to.name} with the wrong sender or recipient`)
    }

    // Send ids are sequential, so they must increase on each lane of each link. That proves that
    // messages arrive once and in order.
    const laneKey = `${from} ${to.id} ${lane}`
    const lastSendId = this.#lastSendIds.get(laneKey) ?? -1
    if (sendId <= lastSendId) {
      throw new Error(`${to.name} received ${sendId} after ${lastSendId}`)
    }

    this.#lastSendIds.set(laneKey, sendId)
    sent.deliveries++
  }

  /** Advances the time, and measures how long clients see peers that have gone. */
  runs(ms: number): void {
    const untilMs = this.world.nowMs + ms
    while (this.world.nowMs < untilMs) {
      this.world.runs(Math.min(500, untilMs - this.world.nowMs))
      this.#watchForGhosts()
    }
  }

  /** True if every running client is in the room and sees exactly the others. */
  get agrees(): boolean {
    const all = [...this.alive.values()]
    return all.every(
      (client) =>
        client.isHere &&
        client.present.size === all.length - 1 &&
        all.every((other) => other === client || client.present.has(other.id)),
    )
  }

  /** Runs until all clients agree, and returns how long that took. Throws after `withinMs`. */
  settles(withinMs: number): number {
    const sinceMs = this.world.nowMs
    while (!this.agrees) {
      if (this.world.nowMs - sinceMs > withinMs) {
        throw new Error(`seed ${this.world.seed}: ${this.#describeDisagreement()}`)
      }

      this.runs(500)
    }

    return this.world.nowMs - sinceMs
  }

  get unsettled(): SentMessage[] {
    return this.sent.filter(({ outcome }) => outcome === undefined)
  }

  #describeDisagreement(): string {
    const all = [...this.alive.values()]
    return all
      .map(
        ({ name, machine, present }) =>
          `${name} is ${machine.state}, sees ${present.size} of ${all.length - 1}`,
      )
      .join('; ')
  }

  #watchForGhosts(): void {
    for (const client of this.alive.values()) {
      if (!client.isHere) {
        continue
      }

      for (const id of client.present) {
        const goneAtMs = this.#goneAtMs.get(id)
        if (goneAtMs === undefined) {
          continue
        }

        this.#oldestGhostMs = Math.max(this.#oldestGhostMs, this.world.nowMs - goneAtMs)
      }
    }
  }

  #recordExit(name: string): void {
    this.#goneAtMs.set(this.#client(name).id, this.world.nowMs)
    this.alive.delete(name)
    this.world.trace(name, 'is gone')
  }

  #client(name: string): Client {
    const client = this.alive.get(name)
    if (client === undefined) {
      throw new Error(`${name} is not alive`)
    }

    return client
  }
}
