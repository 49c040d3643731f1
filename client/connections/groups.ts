// Finds candidate neighbours for an *overlay*, which is a mesh in which each peer has direct links
// to a few others. Peers meet in hidden rooms called *groups* (group-room.ts). Each peer stays in a
// home group, and briefly joins a second, temporary group to open links to random peers.
//
// overlay.ts owns this class. The members of both groups are reported through `dispatch` to the
// topology machine, which chooses the neighbours.

import { type Placement, placementCodec, toEndpointKey } from '../../protocol/connections/frames.ts'
import { RETRY_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { OverlayMember, TopologyInput } from '../../protocol/connections/topology/types.ts'
import { encode, tryDecode } from '../../protocol/core/base/codec.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import { type Alarm, type Endpoint, type FeatureHost, nowMs, setAlarm } from '../core/index.ts'
import { getConnectivity, isServer } from '../core/internals.ts'
import { deviceCanForward } from './device.ts'
import { GroupRoom, type Traits } from './group-room.ts'

export class Groups {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #dispatch: (input: TopologyInput) => void
  #home: GroupRoom | undefined
  #temporary: GroupRoom | undefined
  /** The group to join when the topology machine asks for a second one, if there is any. */
  #temporaryName: string | undefined
  #placement: Placement | undefined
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
    return {
      isForwarder: deviceCanForward(this.#settings),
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

  connect(endpoint: Endpoint): void {
    const isInHomeGroup = this.#home?.member(toEndpointKey(endpoint)) !== undefined
    const group = isInHomeGroup ? this.#home : this.#temporary
    group?.connect(endpoint)
  }

  /**
   * Publishes this client's traits to the group, for example after it has stopped forwarding
   * messages or has learned its NAT type.
   */
  publishTraits(): void {
    this.#home?.publishTraits(this.traits)
  }

  /**
   * Publishes our *placement*, from which the members estimate their latency to us and our load.
   * They see only its encoded form, which is rounded. We encode and decode it too, so that everyone
   * computes with the same values.
   */
  publishPlacement(placement: Placement | undefined): void {
    this.#placement = placement && tryDecode(placementCodec, encode(placementCodec, placement))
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
