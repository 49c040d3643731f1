// Simulates an overlay of many topology machines, with links that open instantly. Hostile peers
// have no machine: they accept every graft, and tests send grafts on their behalf.
//
// This does not use test/sim/simulator.ts, because there are no future events to queue. Messages
// arrive instantly, and the machines that are due wake together once a second.

import type { TopologyMessage } from '../../../../protocol/features/connections/frames.ts'
import {
  type ConnectionSettings,
  DEFAULTS,
  SERVER_DEFAULTS,
} from '../../../../protocol/features/connections/settings.ts'
import { Topology } from '../../../../protocol/features/connections/topology/machine.ts'
import type {
  OverlayMember,
  TopologyEffect,
  TopologyInput,
} from '../../../../protocol/features/connections/topology/types.ts'
import { distanceKm, toGridCell } from '../../../../protocol/rooms/origin.ts'
import { Random } from '../../../sim/random.ts'

export const CELLS = [
  toGridCell(52, 13),
  toGridCell(41, -74),
  toGridCell(36, 140),
  toGridCell(-34, 151),
] as const
const GROUP_SIZE = 100

export class OverlayWorld {
  nowMs = 0
  readonly members = new Map<string, OverlayMember>()
  readonly machines = new Map<string, Topology>()
  /** The peers to which each machine holds a link. */
  readonly held = new Map<string, Set<string>>()
  holds = 0
  grafts = 0
  visits = 0
  rosterChanges = 0
  /** While this is true, every `graft` is lost, as if its answer came too late. */
  isStarved = false
  /** By default, a round trip follows from the locations that the edge reports. */
  roundTripMs = (a: OverlayMember, b: OverlayMember) => 30 + distanceKm(a.cell, b.cell) / 67
  readonly settings: ConnectionSettings
  readonly #random = new Random('overlay')
  readonly #inputs: [peer: string, input: TopologyInput][] = []
  #groups: readonly OverlayMember[][] = []
  #added = 0

  constructor(settings: Partial<ConnectionSettings> = {}) {
    this.settings = { ...DEFAULTS, ...settings }
  }

  /** Adds peers, by default each on a different network. Call `announce` afterwards. */
  add(
    count: number,
    traits: (i: number) => Partial<OverlayMember> = () => ({}),
    isHostile = false,
  ): string[] {
    return Array.from({ length: count }, (_, i) => {
      const network = ++this.#added
      const peer = `${isHostile ? 'hostile' : 'peer'} ${network}`
      const usual = {
        cell: CELLS[network % CELLS.length] as number,
        isForwarder: true,
        isReachable: true,
        isServer: false,
      }

      const self = { peer, network, joinedAtMs: this.nowMs + i, ...usual, ...traits(i) }
      this.members.set(peer, self)

      if (isHostile) {
        return peer
      }

      this.machines.set(
        peer,
        new Topology({
          self,
          random: () => this.#random.below(1e9) / 1e9,
          settings: self.isServer ? SERVER_DEFAULTS : this.settings,
        }),
      )

      this.held.set(peer, new Set())
      return peer
    })
  }

  /** Assigns the members to groups, and sends each machine its roster and the overlay's size. */
  announce(): void {
    const all = [...this.members.values()]
    const count = Math.ceil(all.length / GROUP_SIZE)
    const groupOf = new Map(all.map(({ peer }) => [peer, this.#random.below(count)]))
    this.#groups = Array.from({ length: count }, (_, group) =>
      all.filter(({ peer }) => groupOf.get(peer) === group),
    )

    for (const members of this.#groups) {
      for (const { peer } of members) {
        this.dispatch(peer, { kind: 'group', group: 'home', members })
      }
    }

    for (const { peer } of all) {
      this.dispatch(peer, { kind: 'size', size: all.length })
    }
  }

  remove(peer: string): void {
    this.members.delete(peer)
    this.machines.delete(peer)

    for (const [other, held] of this.held) {
      if (held.has(peer)) {
        this.dispatch(other, { kind: 'link', peer, state: 'failed' })
      }
    }
  }

  run(ms: number, eachSecond = () => {}): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += 1_000
      eachSecond()

      if (this.rosterChanges > 0) {
        this.#sendRosters()
      }

      for (const [peer, { wakeAtMs }] of this.machines) {
        if (wakeAtMs !== undefined && wakeAtMs <= this.nowMs) {
          this.dispatch(peer, { kind: 'wake' })
        }
      }
    }
  }

  dispatch(peer: string, input: TopologyInput): void {
    if (this.#inputs.push([peer, input]) > 1) {
      return
    }

    for (const [to, next] of this.#inputs) {
      for (const effect of this.machines.get(to)?.receive(next, this.nowMs) ?? []) {
        this.#perform(to, effect)
      }
    }

    this.#inputs.length = 0
  }

  send(from: string, to: string, message: TopologyMessage): void {
    if (this.isStarved && message.kind === 'graft') {
      return
    }

    if (this.machines.has(to)) {
      this.dispatch(to, { kind: 'message', peer: from, message, member: this.members.get(from) })
    } else if (this.members.has(to) && message.kind === 'graft') {
      this.send(to, from, { kind: 'accept' })
    }
  }

  machine(peer: string): Topology {
    return this.machines.get(peer) as Topology
  }

  neighboursOf(peer: string): OverlayMember[] {
    return this.machine(peer).neighbours.map((other) => this.members.get(other) as OverlayMember)
  }

  /**
   * Returns the fraction of honest peers that can be reached from the first peer through honest
   * forwarders.
   */
  reach(): number {
    const reached = new Set([...this.machines.keys()].slice(0, 1))
    for (const peer of reached) {
      if (this.members.get(peer)?.isForwarder) {
        for (const other of this.machine(peer).neighbours) {
          if (this.machines.has(other)) {
            reached.add(other)
          }
        }
      }
    }

    return reached.size / this.machines.size
  }

  /** Changes a member's entry. The new roster reaches the group within a second. */
  #publish(peer: string, changes: Partial<OverlayMember>): void {
    const member = { ...(this.members.get(peer) as OverlayMember), ...changes }
    this.members.set(peer, member)
    this.rosterChanges++
    this.dispatch(peer, { kind: 'self', member })
  }

  #sendRosters(): void {
    this.#groups = this.#groups.map((before) => {
      if (before.every((member) => member === this.members.get(member.peer))) {
        return before
      }

      const members = before.flatMap(({ peer }) => this.members.get(peer) ?? [])
      for (const { peer } of members) {
        this.dispatch(peer, { kind: 'group', group: 'home', members })
      }

      return members
    })
  }

  #perform(from: string, effect: TopologyEffect): void {
    const held = this.held.get(from) as Set<string>
    if (effect.kind === 'send') {
      this.grafts += Number(effect.message.kind === 'graft')
      this.send(from, effect.peer, effect.message)
    }

    if (effect.kind === 'publishPlacement') {
      this.#publish(from, { placement: effect.placement })
    }

    if (effect.kind === 'reserves') {
      this.#publish(from, { isForwarder: effect.areNeeded })
    }

    if (effect.kind === 'release' && !held.delete(effect.peer)) {
      throw new Error('released a link that was not held')
    }

    if (effect.kind === 'joinTemporaryGroup') {
      this.visits++
      this.dispatch(from, {
        kind: 'group',
        group: 'temporary',
        members: this.#groups[this.#random.below(this.#groups.length)] ?? [],
      })
    }

    if (effect.kind !== 'hold') {
      return
    }

    if (held.has(effect.peer)) {
      throw new Error('the machine held the same link twice')
    }

    held.add(effect.peer)
    this.holds++

    const other = this.members.get(effect.peer)
    const roundTripMs = other && this.roundTripMs(this.members.get(from) ?? other, other)
    this.dispatch(from, {
      kind: 'link',
      peer: effect.peer,
      state: other === undefined ? 'failed' : 'up',
      roundTripMs,
    })
  }
}
