// The two group rooms of an overlay: one that the client stays in, and one that it visits.

import { keyOf } from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { Member, TopologyInput } from '../../protocol/connections/topology/types.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import { type Alarm, type Endpoint, type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import { carriesForOthers, isServer } from './device.ts'
import { GroupRoom, type Traits } from './group-room.ts'

export class Groups {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #dispatch: (input: TopologyInput) => void
  #home: GroupRoom | undefined
  #visit: GroupRoom | undefined
  #visitName: string | undefined
  #isAway = false
  #rejoin: Alarm | undefined

  constructor(host: FeatureHost, settings: ConnectionSettings, dispatch: (input: TopologyInput) => void) {
    this.#host = host
    this.#settings = settings
    this.#dispatch = dispatch
  }

  get traits(): Traits {
    return {
      isCarrier: carriesForOthers(this.#settings),
      isReachable: this.#host.links.isReachable,
      isServer: isServer(),
    }
  }

  member(peer: string): Member | undefined {
    return this.#home?.member(peer) ?? this.#visit?.member(peer)
  }

  set(home: string, visit: string | undefined): void {
    for (const name of [home, visit ?? home])
      if (!name.startsWith(GROUP_PREFIX))
        throw new RangeError(`setGroups: '${name}' must begin with '${GROUP_PREFIX}'`)
    if (!this.#host.links.canConnect) return
    this.#visitName = visit === home ? undefined : visit
    if (this.#home?.name === home) return
    if (this.#visit?.name === home) this.visit(false)
    this.#joinHome(home)
  }

  visit(isWanted: boolean): void {
    this.#visit?.leave()
    this.#visit = undefined
    if (!isWanted) return
    if (this.#visitName === undefined) return this.#dispatch({ kind: 'group', group: 'visit', members: [] })
    const changed = () => {
      if (this.#visit === room && room.state !== 'joining')
        this.#dispatch({ kind: 'group', group: 'visit', members: room.residents })
    }
    const room = new GroupRoom(this.#host, {
      name: this.#visitName,
      isVisit: true,
      traits: this.traits,
      changed,
    })
    this.#visit = room
  }

  connect(tab: Endpoint): void {
    const isVisited = this.#home?.member(keyOf(tab)) === undefined
    ;(isVisited ? this.#visit : this.#home)?.connect(tab)
  }

  /** Tells the group if this client has become a light peer or a carrier, reachable or not. */
  describe(): void {
    this.#home?.describe(this.traits)
  }

  leave(): void {
    this.#rejoin?.cancel()
    this.#home?.leave()
    this.#home = undefined
    this.visit(false)
  }

  #joinHome(name: string): void {
    this.#rejoin?.cancel()
    this.#home?.leave()
    const changed = () => this.#home === room && this.#homeChanged(room)
    const room: GroupRoom = new GroupRoom(this.#host, { name, isVisit: false, traits: this.traits, changed })
    this.#home = room
  }

  /** While the edge is away, the machine keeps the last roster, and with it roles and networks. */
  #homeChanged(room: GroupRoom): void {
    if (room.state === 'joining') return
    if (room.state === 'joined') {
      const member = room.member(keyOf(this.#host.self))
      if (member !== undefined) this.#dispatch({ kind: 'self', member })
      this.#dispatch({ kind: 'group', group: 'home', members: room.residents })
    } else if (room.state === 'closed') {
      this.#rejoin?.cancel()
      this.#rejoin = setAlarm(nowMs() + this.#settings.retryMs, () => this.#joinHome(room.name))
    }
    if (this.#isAway === (room.state !== 'joined')) return
    this.#isAway = !this.#isAway
    this.#dispatch({ kind: 'edge', isAway: this.#isAway })
  }
}
