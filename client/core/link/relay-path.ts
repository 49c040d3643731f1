// The path to a peer through a relay, which is a room at the edge or a *circuit* through a third
// peer. A link has one path for each relay that can reach the peer, and encrypts everything that it
// sends there.

import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import type { RoomClientInput } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember, Roster } from '../../../protocol/core/room/client/roster.ts'
import type {
  Binding,
  MemberAddress,
} from '../../../protocol/core/session/handshake/channel-binding.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import type { Role } from '../../../protocol/core/session/handshake/session.ts'
import type { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import { bothEnds, type Path } from '../base/path.ts'

/** The part of a room that a link uses. A circuit through a peer implements it too. */
export interface Relay {
  readonly name: string
  readonly network: string
  readonly isCircuit?: boolean
  /** A circuit has this once the peer has answered through it. Call it if nothing gets through. */
  readonly onStall?: (() => void) | undefined
  /**
   * The first message of a handshake, if we attached it to our request to join the room, so that
   * all members have it already.
   */
  readonly sentHello: Hello | undefined
  /** Estimates how long handshakes queue in this room. */
  readonly load?: HandshakeLoad
  /** The rights of the members, by connection id. */
  readonly machine: { readonly roster: Pick<Roster, 'access'> }
  /** Returns undefined if the member cannot be reached through this relay right now. */
  pathTo(connectionId: string): RelayPath | undefined
  dispatch(input: RoomClientInput): void
  /** Returns false while the member has yet to prove that it knows the room's password. */
  permitsLink?(connectionId: string): boolean
  /** Announces a record that is still being encrypted. See `Path.expect`. */
  expect?(record: Promise<unknown>): void
}

/** A path through a room, from this client's address in the room to a member's. */
export class RelayPath implements Path {
  readonly via = 'relay'
  readonly #room: Relay
  readonly #connectionId: string
  readonly #ours: MemberAddress
  readonly #theirs: MemberAddress

  constructor(room: Relay, ours: MemberAddress, member: KnownMember) {
    this.#room = room
    this.#connectionId = member.connectionId
    this.#ours = ours
    this.#theirs = { address: member.address, session: member.session }
  }

  /**
   * True if neither end has changed its address in the room. A changed address requires a new path.
   */
  isSameAs(path: RelayPath | undefined): boolean {
    return (
      path !== undefined &&
      path.#ours.address === this.#ours.address &&
      path.#theirs.address === this.#theirs.address
    )
  }

  /** Describes this path to the handshake, so that its keys are valid on no other path. */
  binding(role: Role): Binding {
    const { network, name: room } = this.#room
    return { kind: 'relay', network, room, ...bothEnds(role, this.#ours, this.#theirs) }
  }

  get sentHello(): Hello | undefined {
    return this.#room.sentHello
  }

  get load(): HandshakeLoad | undefined {
    return this.#room.load
  }

  send(_channel: PathChannel, payload: Uint8Array): void {
    this.#room.dispatch({ kind: 'relay', to: this.#connectionId, payload })
  }

  holdBatchFor(record: Promise<unknown>): void {
    this.#room.expect?.(record)
  }

  /**
   * Does nothing, because a relay is expected to lose or repeat frames, and the link recovers from
   * that by itself.
   */
  giveUp(): void {}
}
