// Keeps a peer of an overlay in its home group, and briefly joins a second, temporary group to open
// links to random peers. The members of both are reported to the topology machine, which chooses
// the neighbours.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { encode, tryDecode } from '../../../protocol/core/base/formats/codec.ts'
import {
  type Placement,
  placementCodec,
  toEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import { RETRY_MS } from '../../../protocol/features/connections/limits.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import type {
  OverlayMember,
  TopologyInput,
} from '../../../protocol/features/connections/topology/types.ts'
import type { KnownMember } from '../../../protocol/rooms/client/roster.ts'
import {
  GROUP_PREFIX,
  isOwnEntry,
  ORIGIN_BYTES,
  type Origin,
  readOrigin,
} from '../../../protocol/rooms/origin.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  getConnectivity,
  isServer,
  meet,
  nowMs,
  oncePerMicrotask,
  type SelectiveMeeting,
  setAlarm,
} from '../../host/index.ts'
import { classifyDevice } from './device.ts'

/** What a peer says about itself in the roster. */
interface Traits {
  /** True if it forwards messages for others. */
  readonly isForwarder: boolean
  /** True if it forwards only while stronger peers are too few. */
  readonly isReserve: boolean
  /** False behind a NAT that most peers cannot traverse. */
  readonly isReachable: boolean
  readonly isServer: boolean
  readonly placement: Placement | undefined
}

export class Groups {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #dispatch: (input: TopologyInput) => void
  #home: GroupRoom | undefined
  #temporary: GroupRoom | undefined
  /** The group to join when the topology machine asks for a second one, if there is any. */
  #temporaryName: string | undefined
  #placement: Placement | undefined
  #needsReserves = false
  /** Whether we last told the topology machine that the edge is unreachable. */
  #isOffline = false
  #rejoinAlarm: Alarm | undefined

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    dispatch: (input: TopologyInput) => void,
  ) {
    this.#host = host
    this.#settings = settings
    this.#dispatch = dispatch
  }

  /** What we tell the other members of a group about this client. */
  get traits(): Traits {
    const device = classifyDevice(this.#settings)
    const isReserve = device === 'reserve'

    return {
      isForwarder: device === 'full' || (isReserve && this.#needsReserves),
      isReserve,
      isReachable: getConnectivity(this.#host).hasTraversableNat,
      isServer: isServer(),
      placement: this.#placement,
    }
  }

  member(peer: string): OverlayMember | undefined {
    return this.#home?.member(peer) ?? this.#temporary?.member(peer)
  }

  /** Joins the home group. The temporary one is only remembered, until `joinTemporary`. */
  setGroups(home: string, temporary: string | undefined): void {
    checkGroupName(home)

    // Untyped callers may pass null for no temporary group.
    if (temporary !== undefined && temporary !== null) {
      checkGroupName(temporary)
    }

    // Groups serve only to open direct links, which the platform or the application may forbid.
    if (!getConnectivity(this.#host).canConnect) {
      return
    }

    this.#temporaryName = temporary === home ? undefined : temporary

    if (this.#home?.name === home) {
      return
    }

    // The temporary group becomes our home, so we leave it and join again as a permanent member.
    if (this.#temporary?.name === home) {
      this.leaveTemporary()
    }

    this.#joinHome(home)
  }

  /** Joins the second group, and reports its roster to the topology machine. */
  joinTemporary(): void {
    this.leaveTemporary()

    // There is no second group. An empty roster keeps the machine from waiting for one.
    if (this.#temporaryName === undefined) {
      return this.#dispatch({ kind: 'group', group: 'temporary', members: [] })
    }

    this.#temporary = new GroupRoom(this.#host, {
      name: this.#temporaryName,
      isTemporary: true,
      traits: this.traits,
      onChange: (room) => this.#onTemporaryChanged(room),
    })
  }

  leaveTemporary(): void {
    this.#temporary?.leave()
    this.#temporary = undefined
  }

  /** Lets us send messages to a member through its group's room. */
  reach(endpoint: Endpoint): void {
    const isInHomeGroup = this.#home?.member(toEndpointKey(endpoint)) !== undefined
    const group = isInHomeGroup ? this.#home : this.#temporary
    group?.reach(endpoint)
  }

  /**
   * Publishes this client's traits to the group, for example after it has stopped forwarding
   * messages or has learned its NAT type.
   */
  publishTraits(): void {
    this.#home?.publishTraits(this.traits)
  }

  /**
   * Publishes our placement, from which the members estimate their latency to us and our load.
   * They see only its encoded form, which is rounded. We encode and decode it too, so that everyone
   * computes with the same values.
   */
  publishPlacement(placement: Placement | undefined): void {
    this.#placement = placement && tryDecode(placementCodec, encode(placementCodec, placement))
    this.publishTraits()
  }

  /** Starts or stops forwarding, if this device is a reserve. */
  setNeedsReserves(isNeeded: boolean): void {
    this.#needsReserves = isNeeded
    this.publishTraits()
  }

  leave(): void {
    this.#rejoinAlarm?.cancel()
    this.#home?.leave()
    this.#home = undefined
    this.leaveTemporary()
  }

  #joinHome(name: string): void {
    this.#rejoinAlarm?.cancel()
    this.#home?.leave()

    this.#home = new GroupRoom(this.#host, {
      name,
      isTemporary: false,
      traits: this.traits,
      onChange: (room) => this.#onHomeChanged(room),
    })
  }

  /** Reports a change of the home group to the topology machine, and rejoins a closed room. */
  #onHomeChanged(room: GroupRoom): void {
    // A room that we have left may still report a change.
    if (room !== this.#home || room.state === 'joining') {
      return
    }

    if (room.state === 'joined') {
      this.#reportHomeRoster(room)
    } else if (room.state === 'closed') {
      this.#rejoinAlarm?.cancel()
      this.#rejoinAlarm = setAlarm(nowMs() + RETRY_MS, () => this.#joinHome(room.name))
    }

    // If we are not in the room, the edge counts as unreachable. The machine gets no new roster
    // then, and keeps the last one, so it still knows the members' roles and networks.
    this.#reportEdge({ isOffline: room.state !== 'joined' })
  }

  #onTemporaryChanged(room: GroupRoom): void {
    if (room === this.#temporary && room.state !== 'joining') {
      this.#dispatch({ kind: 'group', group: 'temporary', members: room.permanentMembers })
    }
  }

  #reportHomeRoster(room: GroupRoom): void {
    const member = room.member(toEndpointKey(this.#host.self))
    if (member !== undefined) {
      this.#dispatch({ kind: 'self', member })
    }

    this.#dispatch({ kind: 'group', group: 'home', members: room.permanentMembers })
  }

  #reportEdge({ isOffline }: { readonly isOffline: boolean }): void {
    if (isOffline !== this.#isOffline) {
      this.#isOffline = isOffline
      this.#dispatch({ kind: 'edge', isOffline })
    }
  }
}

function checkGroupName(name: string): void {
  if (!name.startsWith(GROUP_PREFIX)) {
    throw new RangeError(`setGroups: '${name}' must begin with '${GROUP_PREFIX}'`)
  }
}

// ---- one group ----------------------------------------------------------------------------------

type GroupState = 'joining' | 'joined' | 'interrupted' | 'closed'

interface GroupOptions {
  readonly name: string
  /**
   * True if we join the group only temporarily. We can then connect to its permanent members, but
   * they do not pick us as a neighbour.
   */
  readonly isTemporary: boolean
  readonly traits: Traits
  /** Called when the roster or the room's state has changed. */
  onChange(room: GroupRoom): void
}

const FLAG = { forwarder: 1, reachable: 2, server: 4, temporary: 8, reserve: 16 } as const
const JOIN_TIMEOUT_MS = 15_000

/**
 * Joins the room of one group, and converts its roster into the form that the topology machine
 * needs. A member's metadata begins with its origin (location, network and join time), which the
 * edge writes. The member itself adds one byte of flags and an optional placement.
 */
class GroupRoom {
  readonly name: string
  readonly #host: FeatureHost
  readonly #isTemporary: boolean
  readonly #meeting: SelectiveMeeting
  /** All members, including this client, by endpoint key. Join times use the edge's clock. */
  readonly #members = new Map<string, OverlayMember & { readonly isTemporary: boolean }>()
  readonly #notifyChange: () => void
  #state: GroupState = 'joining'
  #traits: Traits
  /** How far this client's clock is ahead of the edge's. */
  #clockOffsetMs: number | undefined

  constructor(host: FeatureHost, { name, isTemporary, traits, onChange }: GroupOptions) {
    this.name = name
    this.#host = host
    this.#isTemporary = isTemporary
    this.#traits = traits
    this.#notifyChange = oncePerMicrotask(() => onChange(this))
    this.#meeting = meet(host, name, {
      metadata: this.#encodeMetadata(),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      // This runs for each new roster entry, and again whenever an entry changes.
      accept: async (entry) => this.#onRosterEntry(entry),
      joined: () => this.#setState('joined'),
      interrupted: (isInterrupted) => this.#setState(isInterrupted ? 'interrupted' : 'joined'),
      memberLeft: (member) => {
        if (this.#members.delete(toEndpointKey(member))) {
          this.#notifyChange()
        }
      },
      closed: () => this.#setState('closed'),
    })
  }

  get state(): GroupState {
    return this.#state
  }

  /** The members that have not joined only temporarily, which may include this client. */
  get permanentMembers(): readonly OverlayMember[] {
    return [...this.#members.values()]
      .filter(({ isTemporary }) => !isTemporary)
      .map((member) => this.#toLocalView(member))
  }

  /** Returns a member, with its join time converted to this client's clock. */
  member(endpointKey: string): OverlayMember | undefined {
    const member = this.#members.get(endpointKey)
    return member && this.#toLocalView(member)
  }

  #toLocalView(member: OverlayMember): OverlayMember {
    // Our own traits may be newer than our entry in the roster.
    const ownTraits = member.peer === toEndpointKey(this.#host.self) ? this.#traits : undefined
    const joinedAtMs = member.joinedAtMs + (this.#clockOffsetMs ?? 0)
    return { ...member, ...ownTraits, joinedAtMs }
  }

  /** Updates our roster entry, unless its bytes would stay the same. */
  publishTraits(traits: Traits): void {
    const before = this.#encodeMetadata()
    this.#traits = traits

    const after = this.#encodeMetadata()
    if (equalBytes(after, before)) {
      return
    }

    this.#meeting.setMetadata(after)
    this.#notifyChange()
  }

  reach(endpoint: Endpoint): void {
    this.#meeting.reach(endpoint)
  }

  leave(): void {
    this.#meeting.leave()
  }

  #setState(state: GroupState): void {
    this.#state = state
    this.#notifyChange()
  }

  /** Records the entry, and returns true if its member may connect to us. */
  #onRosterEntry(entry: KnownMember): boolean {
    const origin = readOrigin(entry.metadata)
    if (origin === undefined) {
      return false
    }

    // A group's roster also has a copy of our own entry. That copy has a placeholder instead of our
    // connection id, so we file it under our real key.
    const { self } = this.#host
    if (isOwnEntry(entry) && entry.id === self.id) {
      this.#calibrateClock(origin.joinedAtSeconds * 1_000)
      this.#recordMember(toEndpointKey(self), origin, entry.metadata)
      return false
    }

    this.#recordMember(toEndpointKey(entry), origin, entry.metadata)
    return true
  }

  /**
   * Our own entry first arrives just after we joined, which tells us how the edge's clock relates
   * to ours. Any delay makes the difference look larger, so we keep the smallest one.
   */
  #calibrateClock(ownJoinedAtMs: number): void {
    const offsetMs = nowMs() - ownJoinedAtMs
    this.#clockOffsetMs = Math.min(this.#clockOffsetMs ?? offsetMs, offsetMs)
  }

  #recordMember(endpointKey: string, origin: Origin, metadata: Uint8Array): void {
    const hasFlag = (flag: number) => ((metadata[ORIGIN_BYTES] ?? 0) & flag) !== 0
    this.#members.set(endpointKey, {
      peer: endpointKey,
      cell: origin.cell,
      network: origin.network,
      joinedAtMs: origin.joinedAtSeconds * 1_000,
      isForwarder: hasFlag(FLAG.forwarder),
      isReserve: hasFlag(FLAG.reserve),
      isReachable: hasFlag(FLAG.reachable),
      isServer: hasFlag(FLAG.server),
      isTemporary: hasFlag(FLAG.temporary),
      placement: tryDecode(placementCodec, metadata.subarray(ORIGIN_BYTES + 1)),
    })

    this.#notifyChange()
  }

  #encodeMetadata(): Uint8Array {
    const { isForwarder, isReserve, isReachable, isServer, placement } = this.#traits
    const flags =
      (isForwarder ? FLAG.forwarder : 0) |
      (isReserve ? FLAG.reserve : 0) |
      (isReachable ? FLAG.reachable : 0) |
      (isServer ? FLAG.server : 0) |
      (this.#isTemporary ? FLAG.temporary : 0)
    const placementBytes = placement === undefined ? [] : encode(placementCodec, placement)

    return Uint8Array.of(flags, ...placementBytes)
  }
}
