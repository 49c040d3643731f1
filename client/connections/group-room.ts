// Joins one *group* on behalf of groups.ts, and reads its roster of members. A group is a hidden
// room in which the peers of a mesh find candidates for their direct links.
//
// A member's metadata consists of its origin (location, network and join time), which the edge
// writes. One byte of flags and an optional placement follow, which the member writes itself. A
// *placement* is its network coordinate and its load as a hub.

import { type Placement, placementCodec, toEndpointKey } from '../../protocol/connections/frames.ts'
import type { OverlayMember } from '../../protocol/connections/topology/types.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { encode, tryDecode } from '../../protocol/core/base/codec.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import {
  isOwnEntry,
  ORIGIN_BYTES,
  type Origin,
  readOrigin,
} from '../../protocol/core/room/origin.ts'
import {
  type Endpoint,
  type FeatureHost,
  meet,
  nowMs,
  oncePerMicrotask,
  type SelectiveMeeting,
} from '../core/index.ts'

/** What a peer says about itself in the roster. */
export interface Traits {
  /** True if it forwards messages for others. */
  readonly isForwarder: boolean
  /** False behind a NAT that most peers cannot traverse. */
  readonly isReachable: boolean
  readonly isServer: boolean
  readonly placement: Placement | undefined
}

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

const FLAG = { forwarder: 1, reachable: 2, server: 4, temporary: 8 } as const
const JOIN_TIMEOUT_MS = 15_000

/**
 * Joins the room of one group, and converts its roster into the form that the topology machine
 * needs.
 */
export class GroupRoom {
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

  connect(endpoint: Endpoint): void {
    this.#meeting.connect(endpoint)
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
      isReachable: hasFlag(FLAG.reachable),
      isServer: hasFlag(FLAG.server),
      isTemporary: hasFlag(FLAG.temporary),
      placement: tryDecode(placementCodec, metadata.subarray(ORIGIN_BYTES + 1)),
    })

    this.#notifyChange()
  }

  #encodeMetadata(): Uint8Array {
    const { isForwarder, isReachable, isServer, placement } = this.#traits
    const flags =
      (isForwarder ? FLAG.forwarder : 0) |
      (isReachable ? FLAG.reachable : 0) |
      (isServer ? FLAG.server : 0) |
      (this.#isTemporary ? FLAG.temporary : 0)
    const placementBytes = placement === undefined ? [] : encode(placementCodec, placement)

    return Uint8Array.of(flags, ...placementBytes)
  }
}
