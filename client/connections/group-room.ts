// Joins one *group* on behalf of groups.ts, and reads its roster of members. A group is a hidden
// room in which the peers of a mesh find candidates for their direct links.
//
// Each member has metadata in the roster, which consists of:
//
// 1. Its *origin* (location, network and join time), which the edge writes.
// 2. One byte of flags, which the member writes.
// 3. Optionally its *placement* (network coordinate and load), which the member writes too.

import { placementCodec, toEndpointKey } from '../../protocol/connections/frames.ts'
import type { OverlayMember } from '../../protocol/connections/topology/types.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { encode, tryDecode } from '../../protocol/core/base/codec.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import { isOwnEntry, ORIGIN_BYTES, readOrigin } from '../../protocol/core/room/origin.ts'
import {
  type Endpoint,
  type FeatureHost,
  meet,
  nowMs,
  oncePerMicrotask,
  type SelectiveMeeting,
} from '../core/index.ts'

/** What a peer says about itself in the roster. */
export type Traits = Pick<OverlayMember, 'isForwarder' | 'isReachable' | 'isServer' | 'placement'>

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
const FLAGS_OFFSET = ORIGIN_BYTES
const PLACEMENT_OFFSET = FLAGS_OFFSET + 1

const JOIN_TIMEOUT_MS = 15_000

/**
 * Joins the room of one group, and converts its roster into the form that the topology machine
 * needs.
 */
export class GroupRoom {
  readonly name: string
  readonly #host: FeatureHost
  readonly #isTemporary: boolean
  readonly #room: SelectiveMeeting
  /** All members, including this client, keyed by peer. Join times use the edge's clock. */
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
    this.#room = meet(host, name, {
      metadata: this.#encodeMetadata(),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      // The room calls this for each new or changed member, to ask whether it may connect to us.
      accept: async (member) => this.#recordMember(member),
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
  member(peer: string): OverlayMember | undefined {
    const member = this.#members.get(peer)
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

    this.#room.setMetadata(after)
    this.#notifyChange()
  }

  connect(endpoint: Endpoint): void {
    this.#room.connect(endpoint)
  }

  leave(): void {
    this.#room.leave()
  }

  #setState(state: GroupState): void {
    this.#state = state
    this.#notifyChange()
  }

  /** Records a roster entry. Returns true if that member may connect, as any other peer may. */
  #recordMember(entry: KnownMember): boolean {
    const origin = readOrigin(entry.metadata)
    if (origin === undefined) {
      return false
    }

    // The edge also sends us our own entry, so that we learn our origin. It marks that entry by
    // blanking its session, so we take our key from `self` instead.
    const { self } = this.#host
    const isOwn = isOwnEntry(entry) && entry.id === self.id
    const peer = toEndpointKey(isOwn ? self : entry)

    const joinedAtMs = origin.joinedAtSeconds * 1_000
    if (isOwn) {
      this.#updateClockOffset(joinedAtMs)
    }

    const flags = entry.metadata[FLAGS_OFFSET] ?? 0
    const hasFlag = (flag: number) => (flags & flag) !== 0

    this.#members.set(peer, {
      peer,
      cell: origin.cell,
      network: origin.network,
      joinedAtMs,
      isForwarder: hasFlag(FLAG.forwarder),
      isReachable: hasFlag(FLAG.reachable),
      isServer: hasFlag(FLAG.server),
      isTemporary: hasFlag(FLAG.temporary),
      placement: tryDecode(placementCodec, entry.metadata.subarray(PLACEMENT_OFFSET)),
    })

    this.#notifyChange()
    return !isOwn
  }

  /**
   * Our own entry first arrives just after we have joined, so its join time shows the edge's clock.
   * Any delay makes the offset look larger, so we keep the smallest one.
   */
  #updateClockOffset(ownJoinedAtMs: number): void {
    const offsetMs = nowMs() - ownJoinedAtMs
    this.#clockOffsetMs = Math.min(this.#clockOffsetMs ?? offsetMs, offsetMs)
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
