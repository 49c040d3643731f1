// Finds candidate neighbours for an overlay. Peers meet in hidden rooms called groups: each peer
// stays in a home group, and briefly joins a second group to open links to random peers.
//
// A member's metadata consists of its origin (location, network and join time), which the edge
// writes, followed by one byte of flags and an optional placement, which the member writes itself.

import { type Placement, placementCodec, toEndpointKey } from '../../protocol/connections/frames.ts'
import { RETRY_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { OverlayMember, TopologyInput } from '../../protocol/connections/topology/types.ts'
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

type Traits = Pick<OverlayMember, 'isRelayPeer' | 'isReachable' | 'isServer' | 'placement'>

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
  readonly #members = new Map<string, OverlayMember & { readonly isTemporary: boolean }>()
  readonly #changed: () => void
  #traits: Traits
  /** How far this client's clock is ahead of the edge's. */
  #clockOffsetMs: number | undefined

  constructor(host: FeatureHost, { name, isTemporary, traits, changed }: GroupOptions) {
    this.name = name
    this.#host = host
    this.#isTemporary = isTemporary
    this.#traits = traits
    this.#changed = oncePerMicrotask(changed)
    this.#room = meet(host, name, {
      metadata: this.#metadata(),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      accept: async (member) => this.#recordMember(member),
      joined: () => this.#setState('joined'),
      interrupted: (isInterrupted) => this.#setState(isInterrupted ? 'interrupted' : 'joined'),
      memberLeft: (member) => {
        if (this.#members.delete(toEndpointKey(member))) {
          this.#changed()
        }
      },
      closed: () => this.#setState('closed'),
    })
  }

  /**
   * The permanent members of the group. The list includes this client if this is its home group.
   */
  get permanentMembers(): readonly OverlayMember[] {
    return [...this.#members]
      .filter(([, { isTemporary }]) => !isTemporary)
      .map(([peer]) => this.member(peer) as OverlayMember)
  }

  member(peer: string): OverlayMember | undefined {
    const member = this.#members.get(peer)
    if (member === undefined) {
      return undefined
    }

    // Our own traits may be newer than our entry in the roster.
    const ownTraits = peer === toEndpointKey(this.#host.self) ? this.#traits : undefined
    const joinedAtMs = member.joinedAtMs + (this.#clockOffsetMs ?? 0)
    return { ...member, ...ownTraits, joinedAtMs }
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

  #setState(state: GroupRoom['state']): void {
    this.state = state
    this.#changed()
  }

  /** Records a roster entry. Returns true if it is a valid entry of another peer. */
  #recordMember(known: KnownMember): boolean {
    const origin = readOrigin(known.metadata)
    if (origin === undefined) {
      return false
    }

    const { self } = this.#host
    const isOwn = isOwnEntry(known) && known.id === self.id
    const joinedAtMs = origin.joinedAtSeconds * 1_000

    if (isOwn) {
      this.#clockOffsetMs = Math.min(
        this.#clockOffsetMs ?? Number.POSITIVE_INFINITY,
        nowMs() - joinedAtMs,
      )
    }

    const has = (flag: number) => ((known.metadata[ORIGIN_BYTES] ?? 0) & flag) !== 0
    const peer = toEndpointKey(isOwn ? self : known)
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
    const flags =
      (isRelayPeer ? FLAG.relayPeer : 0) |
      (isReachable ? FLAG.reachable : 0) |
      (isServer ? FLAG.server : 0) |
      (this.#isTemporary ? FLAG.temporary : 0)
    const placementBytes = placement === undefined ? [] : encode(placementCodec, placement)

    return Uint8Array.of(flags, ...placementBytes)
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

  member(peer: string): OverlayMember | undefined {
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
        this.#dispatch({ kind: 'group', group: 'temporary', members: room.permanentMembers })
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
    const group =
      this.#home?.member(toEndpointKey(endpoint)) === undefined ? this.#temporary : this.#home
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

    const changed = () => {
      if (this.#home === room) {
        this.#homeChanged(room)
      }
    }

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
      const member = room.member(toEndpointKey(this.#host.self))
      if (member !== undefined) {
        this.#dispatch({ kind: 'self', member })
      }

      this.#dispatch({ kind: 'group', group: 'home', members: room.permanentMembers })
    } else if (room.state === 'closed') {
      this.#rejoin?.cancel()
      this.#rejoin = setAlarm(nowMs() + RETRY_MS, () => this.#joinHome(room.name))
    }

    const isOffline = room.state !== 'joined'
    if (isOffline !== this.#isOffline) {
      this.#isOffline = isOffline
      this.#dispatch({ kind: 'edge', isOffline })
    }
  }
}
