// Finds candidate neighbours for an overlay. Peers meet in hidden rooms called groups: each peer
// stays in a home group, and briefly joins a second group to open links to random peers.
//
// A member's metadata consists of its origin (location, network and join time), which the edge
// writes, followed by one byte of flags and an optional placement, which the member writes itself.

import { keyOf, type Placement, placementCodec } from '../../protocol/connections/frames.ts'
import { RETRY_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { Member, TopologyInput } from '../../protocol/connections/topology/types.ts'
import { encode, tryDecode } from '../../protocol/core/base/codec.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import {
  GROUP_PREFIX,
  isOwnEntry,
  ORIGIN_BYTES,
  readOrigin,
} from '../../protocol/core/room/origin.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  type Meeting,
  meet,
  nowMs,
  oncePerMicrotask,
  setAlarm,
} from '../core/index.ts'
import { getConnectivity, isServer } from '../core/internals.ts'
import { isRelayPeer } from './device.ts'

type Traits = Pick<Member, 'isRelayPeer' | 'isReachable' | 'isServer' | 'placement'>

interface GroupOptions {
  readonly name: string
  /**
   * True if we join the group only temporarily. We can then connect to its permanent members, but
   * they do not pick us as a neighbour.
   */
  readonly isTemporary: boolean
  readonly traits: Traits
  /** Called when the roster or the room's state has changed. */
  changed(): void
}

const FLAG = { relayPeer: 1, reachable: 2, server: 4, temporary: 8 } as const
const JOIN_TIMEOUT_MS = 15_000

/**
 * Joins the room of one group, and converts its roster into the form that the topology machine
 * needs.
 */
class GroupRoom {
  readonly name: string
  state: 'joining' | 'joined' | 'interrupted' | 'closed' = 'joining'
  readonly #host: FeatureHost
  readonly #isTemporary: boolean
  readonly #room: Meeting
  /** All members, including this client, keyed by peer. Join times use the edge's clock. */
  readonly #members = new Map<string, Member & { readonly isTemporary: boolean }>()
  readonly #changed: () => void
  #traits: Traits
  /** How far this client's clock is ahead of the edge's. */
  #aheadMs: number | undefined

  constructor(host: FeatureHost, { name, isTemporary, traits, changed }: GroupOptions) {
    this.name = name
    this.#host = host
    this.#isTemporary = isTemporary
    this.#traits = traits
    this.#changed = oncePerMicrotask(changed)
    this.#room = meet(host, name, {
      metadata: this.#metadata(),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      accept: async (member) => this.#seen(member),
      joined: () => this.#become('joined'),
      interrupted: (isInterrupted) => this.#become(isInterrupted ? 'interrupted' : 'joined'),
      memberLeft: (member) => {
        if (this.#members.delete(keyOf(member))) {
          this.#changed()
        }
      },
      closed: () => this.#become('closed'),
    })
  }

  /**
   * The permanent members of the group. The list includes this client if this is its home group.
   */
  get residents(): readonly Member[] {
    return [...this.#members]
      .filter(([, { isTemporary }]) => !isTemporary)
      .map(([peer]) => this.member(peer) as Member)
  }

  member(peer: string): Member | undefined {
    const member = this.#members.get(peer)
    const own = peer === keyOf(this.#host.self) ? this.#traits : undefined
    return member && { ...member, ...own, joinedAtMs: member.joinedAtMs + (this.#aheadMs ?? 0) }
  }

  describe(traits: Traits): void {
    const before = this.#metadata().join()
    this.#traits = traits

    if (this.#metadata().join() === before) {
      return
    }

    this.#room.describe(this.#metadata())
    this.#changed()
  }

  connect(endpoint: Endpoint): void {
    this.#room.connect(endpoint)
  }

  leave(): void {
    this.#room.leave()
  }

  #become(state: GroupRoom['state']): void {
    this.state = state
    this.#changed()
  }

  #seen(known: KnownMember): boolean {
    const origin = readOrigin(known.metadata)
    if (origin === undefined) {
      return false
    }

    const { self } = this.#host
    const isOwn = isOwnEntry(known) && known.id === self.id
    const joinedAtMs = origin.joinedAtSeconds * 1_000

    if (isOwn) {
      this.#aheadMs = Math.min(this.#aheadMs ?? Number.POSITIVE_INFINITY, nowMs() - joinedAtMs)
    }

    const has = (flag: number) => ((known.metadata[ORIGIN_BYTES] ?? 0) & flag) !== 0
    const peer = keyOf(isOwn ? self : known)
    this.#members.set(peer, {
      peer,
      cell: origin.cell,
      network: origin.network,
      joinedAtMs,
      isRelayPeer: has(FLAG.relayPeer),
      isReachable: has(FLAG.reachable),
      isServer: has(FLAG.server),
      isTemporary: has(FLAG.temporary),
      placement: tryDecode(placementCodec, known.metadata.subarray(ORIGIN_BYTES + 1)),
    })

    this.#changed()
    return !isOwn
  }

  #metadata(): Uint8Array {
    const { isRelayPeer, isReachable, isServer, placement } = this.#traits
    const flags = [
      isRelayPeer && FLAG.relayPeer,
      isReachable && FLAG.reachable,
      isServer && FLAG.server,
      this.#isTemporary && FLAG.temporary,
    ]

    const byte = flags.reduce<number>((all, flag) => all | Number(flag), 0)
    return Uint8Array.of(
      byte,
      ...(placement === undefined ? [] : encode(placementCodec, placement)),
    )
  }
}

export class Groups {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #dispatch: (input: TopologyInput) => void
  #home: GroupRoom | undefined
  #temporary: GroupRoom | undefined
  #temporaryName: string | undefined
  #placement: Placement | undefined
  #isOffline = false
  #rejoin: Alarm | undefined

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    dispatch: (input: TopologyInput) => void,
  ) {
    this.#host = host
    this.#settings = settings
    this.#dispatch = dispatch
  }

  get traits(): Traits {
    return {
      isRelayPeer: isRelayPeer(this.#settings),
      isReachable: getConnectivity(this.#host).isReachable,
      isServer: isServer(),
      placement: this.#placement,
    }
  }

  member(peer: string): Member | undefined {
    return this.#home?.member(peer) ?? this.#temporary?.member(peer)
  }

  set(home: string, temporary: string | undefined): void {
    for (const name of [home, temporary ?? home]) {
      if (!name.startsWith(GROUP_PREFIX)) {
        throw new RangeError(`setGroups: '${name}' must begin with '${GROUP_PREFIX}'`)
      }
    }

    if (!getConnectivity(this.#host).canConnect) {
      return
    }

    this.#temporaryName = temporary === home ? undefined : temporary

    if (this.#home?.name === home) {
      return
    }

    if (this.#temporary?.name === home) {
      this.setTemporaryJoin(false)
    }

    this.#joinHome(home)
  }

  setTemporaryJoin(isWanted: boolean): void {
    this.#temporary?.leave()
    this.#temporary = undefined

    if (!isWanted) {
      return
    }

    if (this.#temporaryName === undefined) {
      return this.#dispatch({ kind: 'group', group: 'temporary', members: [] })
    }

    const changed = () => {
      if (this.#temporary === room && room.state !== 'joining') {
        this.#dispatch({ kind: 'group', group: 'temporary', members: room.residents })
      }
    }

    const room = new GroupRoom(this.#host, {
      name: this.#temporaryName,
      isTemporary: true,
      traits: this.traits,
      changed,
    })

    this.#temporary = room
  }

  connect(endpoint: Endpoint): void {
    const group = this.#home?.member(keyOf(endpoint)) === undefined ? this.#temporary : this.#home
    group?.connect(endpoint)
  }

  /**
   * Publishes this client's traits to the group, for example after it has become a light peer or
   * has learned its NAT type.
   */
  describe(): void {
    this.#home?.describe(this.traits)
  }

  /**
   * Publishes a placement. It passes through the codec first, so that we cluster by the same
   * rounded values as the other members.
   */
  place(placement: Placement | undefined): void {
    this.#placement = placement && tryDecode(placementCodec, encode(placementCodec, placement))
    this.describe()
  }

  leave(): void {
    this.#rejoin?.cancel()
    this.#home?.leave()
    this.#home = undefined
    this.setTemporaryJoin(false)
  }

  #joinHome(name: string): void {
    this.#rejoin?.cancel()
    this.#home?.leave()

    const changed = () => this.#home === room && this.#homeChanged(room)
    const room: GroupRoom = new GroupRoom(this.#host, {
      name,
      isTemporary: false,
      traits: this.traits,
      changed,
    })

    this.#home = room
  }

  /**
   * While the edge is unreachable, the machine keeps the last roster, so the roles and networks of
   * peers stay known.
   */
  #homeChanged(room: GroupRoom): void {
    if (room.state === 'joining') {
      return
    }

    if (room.state === 'joined') {
      const member = room.member(keyOf(this.#host.self))
      if (member !== undefined) {
        this.#dispatch({ kind: 'self', member })
      }

      this.#dispatch({ kind: 'group', group: 'home', members: room.residents })
    } else if (room.state === 'closed') {
      this.#rejoin?.cancel()
      this.#rejoin = setAlarm(nowMs() + RETRY_MS, () => this.#joinHome(room.name))
    }

    if (this.#isOffline === (room.state !== 'joined')) {
      return
    }

    this.#isOffline = !this.#isOffline
    this.#dispatch({ kind: 'edge', isOffline: this.#isOffline })
  }
}
