// A simulated topic: its subscribers, their groups, and a record of when each message reached each
// subscriber.

import {
  type ConnectionSettings,
  DEFAULTS,
} from '../../../../protocol/features/connections/settings.ts'
import type { OverlayMember } from '../../../../protocol/features/connections/topology/types.ts'
import type { GossipEffect } from '../../../../protocol/features/topics/gossip/types.ts'
import { groupCount } from '../../../../protocol/features/topics/limits.ts'
import type { TopicMessage } from '../../../../protocol/features/topics/message.ts'
import type { RelaySettings } from '../../../../protocol/features/topics/relay/limits.ts'
import { oneWayMs, randomPosition } from '../../../sim/latency.ts'
import { Random } from '../../../sim/random.ts'
import type { ToyOptions } from '../toy-messages.ts'
import { type PeerWorld, SimPeer } from './peer.ts'
import { RelayTree } from './relay-tree.ts'
import { TimeWheel } from './time-wheel.ts'

export interface TopicSetup {
  readonly size: number
  readonly seed: number
  /** The fractions of subscribers that drop messages and that are phones. */
  readonly droppers?: number
  readonly phones?: number
  /** The fraction of peer pairs that cannot connect. Defaults to 0.2. */
  readonly unconnectable?: number
  /** If false, subscribers have no direct links. */
  readonly hasLinks?: boolean
  readonly relay?: Partial<RelaySettings>
  readonly connections?: Partial<ConnectionSettings>
}

interface Published {
  readonly from: SimPeer
  readonly atMs: number
  /**
   * Number of peers that had joined when the message was sent. Only peers with a lower peer number
   * should receive it.
   */
  readonly before: number
  /** How often the message was delivered to each peer, indexed by peer number. */
  readonly copies: Uint8Array
  state: 'waiting' | 'accepted' | 'refused'
}

const HOUR_MS = 3_600_000
const NETWORKS = 200
/** The time allowed for links to form, fail and be replaced before a scenario starts. */
const SETTLE_MS = 45_000
const LATENCY_MAX_MS = 60_000

export class SimTopic implements PeerWorld {
  readonly wheel = new TimeWheel()
  readonly relays: RelayTree
  readonly peers = new Map<string, SimPeer>()
  readonly all: SimPeer[] = []
  readonly draws: Random
  readonly random = () => this.draws.unit()
  readonly bytes = { bodies: 0, other: 0 }
  readonly settings: ConnectionSettings
  readonly #setup: TopicSetup
  readonly #groups = new Map<
    number,
    { residents: Set<SimPeer>; roster: readonly OverlayMember[] }
  >()
  readonly #homes = new Map<SimPeer, number>()
  readonly #changed = new Set<number>()
  #groupCount: number | undefined
  #published = new Map<string, Published>()
  /**
   * Histograms of latencies in milliseconds. The first covers deliveries to honest peers, and the
   * second covers the direct paths between the same peers.
   */
  #latencies = new Float64Array(LATENCY_MAX_MS + 1)
  #direct = new Float64Array(LATENCY_MAX_MS + 1)

  constructor(setup: TopicSetup) {
    const { size, seed, relay, hasLinks = true } = setup
    this.#setup = setup
    this.settings = { ...DEFAULTS, ...setup.connections }
    this.draws = new Random(seed)
    this.relays = new RelayTree(this.wheel, relay)

    for (let i = 0; i < size; i++) {
      this.join(this.wheel.nowMs - this.random() * HOUR_MS)
      if (size < 1_000 || i % 10 === 0) {
        this.wheel.run(2)
      }
    }

    // Early subscribers would have changed groups as the topic grew. We skip that and start with
    // the final groups.
    if (hasLinks) {
      this.#groupCount = groupCount(size)
    }

    for (const peer of this.all) {
      this.enterGroups(peer, groupCount(size))
    }

    this.wheel.every(1_000, () => this.#sendRosters())
    this.wheel.run(hasLinks ? SETTLE_MS : 1_000)
  }

  get honest(): SimPeer[] {
    return this.all.filter(({ traits, hasLeft }) => !traits.isDropper && !hasLeft)
  }

  join(joinedAtMs = this.wheel.nowMs): SimPeer {
    const { droppers = 0, phones = 0 } = this.#setup
    const { draws } = this
    const number = this.all.length
    const isDropper = Math.floor((number + 1) * droppers) > Math.floor(number * droppers)
    const traits = {
      place: randomPosition(draws),
      joinedAtMs,
      isDropper,
      isPhone: draws.chance(phones),
      network: 1 + draws.below(NETWORKS),
    }

    const peer = new SimPeer(this, number, traits)
    this.peers.set(peer.name, peer)
    this.all.push(peer)
    this.relays.join(peer)

    return peer
  }

  /** Removes a peer. If it leaves silently, its neighbours notice only after a timeout. */
  leave(peer: SimPeer, isSilent = false): void {
    peer.hasLeft = true
    peer.object?.dispatch({ kind: 'leave', socket: peer })

    for (const other of peer.neighbours.values()) {
      const suspected = { kind: 'unlinked', neighbour: peer.name } as const
      if (isSilent) {
        this.wheel.after(DEFAULTS.suspectMs, () => other.dispatch(suspected))
      }

      const noticedMs = isSilent ? DEFAULTS.failMs : oneWayMs(peer.place, other.place)
      this.wheel.after(noticedMs, () =>
        other.dispatchTopology({ kind: 'link', peer: peer.name, state: 'failed' }),
      )
    }

    const home = this.#homes.get(peer)
    if (home === undefined) {
      return
    }

    this.#groups.get(home)?.residents.delete(peer)
    this.#changed.add(home)
  }

  setEdge(isUp: boolean): void {
    if (isUp) {
      this.relays.isUp = true
    } else {
      this.relays.stop()
    }

    for (const peer of this.all) {
      peer.dispatchTopology({ kind: 'edge', isOffline: !isUp })
    }
  }

  publish(from: SimPeer, options?: ToyOptions): string {
    const before = this.all.length
    const published = { from, atMs: this.wheel.nowMs, before, copies: new Uint8Array(before) }
    return from.publish(options, (id) =>
      this.#published.set(id, { ...published, state: 'waiting' }),
    )
  }

  /** The publishers take turns, sending one message per second. */
  talk(publishers: readonly SimPeer[], seconds: number, options?: ToyOptions): void {
    for (let i = 0; i < seconds; i++) {
      this.publish(publishers[i % publishers.length] as SimPeer, options)
      this.wheel.run(1_000)
    }
  }

  stateOf(id: string): Published['state'] | undefined {
    return this.#published.get(id)?.state
  }

  /**
   * Waits for late messages, and returns metrics for all messages published since the last report.
   * `notified` counts the subscribers that received a `missed` event. `silent` counts the confirmed
   * messages that a subscriber missed without being notified.
   */
  report(waitMs = 8_000) {
    this.wheel.run(waitMs)
    const counts = {
      messages: 0,
      unconfirmed: 0,
      refused: 0,
      expected: 0,
      missed: 0,
      silent: 0,
      doubled: 0,
    }

    const { honest } = this
    const notified = honest.filter(({ notifiedAtMs }) => notifiedAtMs !== undefined).length

    for (const { from, atMs, before, copies, state } of this.#published.values()) {
      counts[state === 'refused' ? 'refused' : 'messages']++

      if (state === 'waiting') {
        counts.unconfirmed++
      }

      for (const peer of state === 'refused' ? [] : honest) {
        if (peer === from || peer.number >= before) {
          continue
        }

        counts.expected++

        if (copies[peer.number] === 0) {
          counts.missed++
        }

        if (copies[peer.number] === 0 && state === 'accepted' && (peer.notifiedAtMs ?? 0) < atMs) {
          counts.silent++
        }

        if ((copies[peer.number] as number) > 1) {
          counts.doubled++
        }
      }
    }

    const [p50, p99, max] = [0.5, 0.99, 1].map((share) => percentile(this.#latencies, share)) as [
      number,
      number,
      number,
    ]

    const ratio = Math.round((100 * p99) / percentile(this.#direct, 0.99)) / 100
    const perDelivery = (bytes: number) => Math.round(bytes / Math.max(1, counts.expected))
    const linkBytes = {
      bodies: perDelivery(this.bytes.bodies),
      other: perDelivery(this.bytes.other),
    }

    for (const peer of this.all) {
      peer.notifiedAtMs = undefined
    }

    this.#published = new Map()
    this.#latencies.fill(0)
    this.#direct.fill(0)
    Object.assign(this.bytes, { bodies: 0, other: 0 })

    return { ...counts, notified, p50, p99, max, ratio, linkBytes }
  }

  canLink(a: SimPeer, b: SimPeer): boolean {
    const mixed =
      Math.imul(
        Math.imul(a.number + 1, 0x9e3779b1) ^ Math.imul(b.number + 1, 0x9e3779b1),
        0x85ebca6b,
      ) >>> 0

    return mixed / 2 ** 32 >= (this.#setup.unconnectable ?? 0.2)
  }

  enterGroups(peer: SimPeer, count: number): void {
    if (this.#groupCount === undefined || this.#homes.has(peer)) {
      return
    }

    const home = this.draws.below(count)
    const group = this.#groups.get(home) ?? { residents: new Set(), roster: [] }
    this.#groups.set(home, group)
    this.#homes.set(peer, home)
    group.residents.add(peer)
    this.#changed.add(home)
  }

  described(peer: SimPeer): void {
    this.#changed.add(this.#homes.get(peer) as number)
  }

  visit(peer: SimPeer): void {
    const count = this.#groupCount ?? 1
    const index =
      ((this.#homes.get(peer) ?? 0) + 1 + (peer.number % Math.max(1, count - 1))) % count
    this.wheel.after(200, () =>
      peer.dispatchTopology({
        kind: 'group',
        group: 'temporary',
        members: this.#groups.get(index)?.roster ?? [],
      }),
    )
  }

  delivered(peer: SimPeer, { id }: TopicMessage): void {
    const published = this.#published.get(id)
    if (published === undefined || peer.traits.isDropper || peer.number >= published.before) {
      return
    }

    ;(published.copies[peer.number] as number)++
    ;(this.#latencies[Math.min(LATENCY_MAX_MS, this.wheel.nowMs - published.atMs)] as number)++
    ;(this.#direct[Math.ceil(oneWayMs(published.from.place, peer.place))] as number)++
  }

  answered(
    _peer: SimPeer,
    { kind, id }: Extract<GossipEffect, { kind: 'accepted' | 'refused' }>,
  ): void {
    const published = this.#published.get(id)
    if (published !== undefined) {
      published.state = kind
    }
  }

  #sendRosters(): void {
    if (!this.relays.isUp) {
      return
    }

    const groups = [...this.#changed].flatMap((index) => this.#groups.get(index) ?? [])
    this.#changed.clear()

    for (const group of groups) {
      group.roster = [...group.residents].map(({ member }) => member)
    }

    for (const { residents, roster } of groups) {
      for (const peer of residents) {
        peer.dispatchTopology({ kind: 'group', group: 'home', members: roster })
      }
    }
  }
}

function percentile(histogram: Float64Array, share: number): number {
  let left = share * histogram.reduce((sum, count) => sum + count, 0)
  return histogram.findIndex((count) => {
    left -= count
    return count > 0 && left <= 0
  })
}
