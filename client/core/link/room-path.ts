// The route to one member of a room, through the edge. It carries the link to that member, which
// encrypts everything that it sends here. Both ends are identified by their *address*, the number
// by which the room's frames refer to a member.

import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type {
  Binding,
  MemberAddress,
} from '../../../protocol/core/session/handshake/channel-binding.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import type { Role } from '../../../protocol/core/session/handshake/session.ts'
import type { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import { bothEnds } from '../base/path.ts'
import type { RelayPath, RoomRelay } from './relay.ts'

export class RoomPath implements RelayPath {
  readonly via = 'relay'
  readonly #room: RoomRelay
  readonly #connectionId: string
  readonly #ours: MemberAddress
  readonly #theirs: MemberAddress

  constructor(room: RoomRelay, ours: MemberAddress, member: KnownMember) {
    this.#room = room
    this.#connectionId = member.connectionId
    this.#ours = ours
    this.#theirs = { address: member.address, session: member.session }
  }

  /** A member that reconnects can get a new address, and that makes it another route. */
  isSameAs(earlier: RelayPath | undefined): boolean {
    return (
      earlier instanceof RoomPath &&
      earlier.#ours.address === this.#ours.address &&
      earlier.#theirs.address === this.#theirs.address
    )
  }

  /** Describes this path to the handshake, so that its keys are valid on no other path. */
  binding(role: Role): Binding {
    const { network, name: room } = this.#room
    return { kind: 'relay', network, room, ...bothEnds(role, this.#ours, this.#theirs) }
  }

  /** Our first handshake message, if the member received it when we entered the room. */
  get sentHello(): Hello | undefined {
    return this.#room.sentHello
  }

  /** Estimates how long handshakes queue in the room. */
  get load(): HandshakeLoad {
    return this.#room.load
  }

  /** Unlike a direct connection, a room has only one channel. */
  send(_channel: PathChannel, payload: Uint8Array): void {
    this.#room.dispatch({ kind: 'relay', to: this.#connectionId, payload })
  }

  /** Sends a message that negotiates a direct connection, such as a WebRTC offer. */
  sendSignal(payload: Uint8Array): void {
    this.#room.dispatch({ kind: 'signal', to: this.#connectionId, payload })
  }

  /** Makes the room wait for a payload that is still being encrypted, to send it in one batch. */
  holdBatchFor(encrypting: Promise<unknown>): void {
    this.#room.holdBatchFor(encrypting)
  }

  /**
   * The link calls this to close a path that has lost or corrupted data. A room is expected to lose
   * or repeat frames, and the link recovers from that by itself, so there is nothing to close.
   */
  giveUp(): void {}
}
