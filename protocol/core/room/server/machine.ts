// Decides what happens in a signaling room: who joins, who leaves, and where each message goes.
//
// This file restores the room's state and dispatches the inputs. membership.ts handles joins and
// leaves, and member-messages.ts what the members send.
//
// The room's *log* holds its recent joins, leaves and reliable (*appended*) frames, so that members
// which reconnect can replay them. An *address* is the number by which frames refer to a member.
//
// Invariants
// 1. A member is one connection of a peer, identified by its peer id and session. A new socket with
//    the same session continues the membership, also after the old one was lost.
// 2. An address belongs to one session for as long as that session is a member. Frames to any other
//    address, and to a member that is reconnecting, are undeliverable.
// 3. Joins, leaves and appended frames have consecutive positions in one log. A socket receives
//    every entry after its welcome, in order, or is closed.
// 4. Every message is charged to its sender, even a malformed one. A frame gets at most one error
//    reply.
// 5. Nobody is sent a frame or a leave from before its own join. The exception is a member that
//    returns after the room has restarted, if another member says that it was here before.
//
// The machine's *host* is the Durable Object (durable-objects/core/signaling-room.ts) or the
// simulator. It stores the members, in socket attachments at the edge and in memory in the
// simulator. The machine loads only the members that it needs, so relaying a frame loads just two
// members, even in a room of 1,000.

import type { Machine } from '../../base/machine-interface.ts'
import { NO_BYTES } from '../../base/units.ts'
import {
  CLOSE_GOING_AWAY,
  CLOSE_NORMAL,
  CLOSE_REVOKED,
  WIRE_VERSION,
} from '../../wire/frame-registry.ts'
import type { JoinFrame } from '../../wire/frames.ts'
import { ORIGIN_BYTES } from '../origin.ts'
import type { RoomConfig } from './config.ts'
import { ConnectedMembers } from './connected-members.ts'
import type {
  JoinSource,
  MemberDirectory,
  RemovalNotice,
  RemovalReason,
  RoomEffect,
  RoomInput,
} from './host-interface.ts'
import {
  CREDENTIALS_BYTES_MAX,
  HELLO_BYTES_MAX,
  LOG_POSITION_MAX,
  METADATA_BYTES_MAX,
  REPLAY_RATE,
} from './limits.ts'
import type { ConnectedMember, Endpoint } from './member.ts'
import { MemberMessages } from './member-messages.ts'
import { Membership } from './membership.ts'
import { PeerBuckets } from './peer-buckets.ts'
import { RoomState } from './room-state.ts'

interface RoomOptions {
  /**
   * A *group* is a hidden room in which peers choose their neighbours. There, the edge puts a few
   * bytes in front of each member's metadata that say where it connects from: its *origin*.
   */
  readonly isGroup?: boolean
}

export class RoomMachine implements Machine<RoomInput, RoomEffect> {
  /**
   * A room has no timers. Instead, its members send sweeps that make it check for expired members
   * (README.md, presence).
   */
  readonly wakeAtMs = undefined
  readonly #directory: MemberDirectory
  readonly #connected: ConnectedMembers
  readonly #config: RoomConfig
  /** How many bytes the edge writes in front of each member's metadata. */
  readonly #originBytes: number
  /** Limits how many bytes of the log are replayed to each peer. */
  readonly #replayedBytes = new PeerBuckets(REPLAY_RATE)
  readonly #messages: MemberMessages
  /** Loaded by the first input that needs it after the object wakes. */
  #state: RoomState | undefined
  #nowMs = 0
  #effects: RoomEffect[] = []

  constructor(directory: MemberDirectory, config: RoomConfig, { isGroup }: RoomOptions = {}) {
    this.#originBytes = isGroup ? ORIGIN_BYTES : 0
    this.#directory = directory
    this.#connected = new ConnectedMembers(directory, (effect) => this.#emit(effect))
    this.#config = config
    this.#messages = new MemberMessages(directory, config, {
      originBytes: this.#originBytes,
      connected: this.#connected,
      loadState: () => this.#loadState(),
      loadMembership: () => this.#loadMembership(),
      expel: (member) => this.#disconnect(member, 'expelled', { code: 'flooding' }),
      emit: (effect) => this.#emit(effect),
    })
  }

  /**
   * The object should stay in memory until this time, because a reconnecting member may need
   * something that no attachment holds. 0 if it may hibernate.
   */
  get awakeUntilMs(): number {
    return this.#state?.awakeUntilMs ?? 0
  }

  receive(input: RoomInput, nowMs: number): readonly RoomEffect[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#dispatch(input)

    // The room's state is saved with its members' sockets, so that it survives hibernation.
    const changedMembers = this.#state?.commit() ?? []
    for (const member of changedMembers) {
      this.#emit({ kind: 'save', member })
    }

    return this.#effects
  }

  #dispatch(input: RoomInput): void {
    switch (input.kind) {
      case 'join':
        return this.#join(input.join, input.access ?? NO_BYTES, input.source)

      case 'message':
        return this.#messages.receive(input.from, input.bytes, this.#nowMs)

      case 'text':
        return this.#messages.refuseText(input.from, input.length, this.#nowMs)

      case 'disconnect':
        return this.#disconnect(input.member, this.#removalReason(input.member, input.code))

      case 'slowReader':
        return this.#disconnect(input.member, 'expelled', { code: 'slow-reader' })

      case 'ban':
        return this.#loadMembership().revoke(input.peer)

      case 'banWhere':
        return this.#banWhere(input.isBanned)

      case 'refused':
        return this.#revokeRefused(input.endpoint)

      case 'close': {
        const { member, code, retryAfterMs } = input

        // The deployment has changed, which affects every socket and not only this one.
        if (code === 'edge-changed') {
          return this.#restartWith(member)
        }

        // A *lease* is a member's time-limited access. It also ends if the server that renews it is
        // briefly down, so the member may still return.
        const reason = code === 'lease-ended' ? 'lost' : 'revoked'
        return this.#disconnect(member, reason, { code, retryAfterMs })
      }
    }
  }

  // ---- joining and leaving ----------------------------------------------------------------------

  #join(join: JoinFrame, access: Uint8Array, source: JoinSource | undefined): void {
    if (join.version !== WIRE_VERSION) {
      return this.#emit({ kind: 'refuseJoin', code: 'version-mismatch' })
    }

    const isTooLarge =
      join.metadata.length > METADATA_BYTES_MAX ||
      join.hello.length > HELLO_BYTES_MAX ||
      (join.stay?.credentials.length ?? 0) > CREDENTIALS_BYTES_MAX
    if (isTooLarge) {
      return this.#emit({ kind: 'refuseJoin', code: 'too-large' })
    }

    this.#loadMembership().join(join, access, source)
  }

  /**
   * Applies a ban to those who have no socket, but may hold the room's key: members that are
   * reconnecting, and *absentees*, such as those who have just left. The host closes the others.
   */
  #banWhere(isBanned: (peer: Uint8Array, access: Uint8Array) => boolean): void {
    const state = this.#loadState()
    const reconnecting = [...state.reconnecting()].map(({ member, access }) => ({
      peer: member.peer,
      access,
    }))

    for (const { peer, access } of [...reconnecting, ...state.absentees.all()]) {
      if (isBanned(peer, access)) {
        this.#loadMembership().revoke(peer)
      }
    }
  }

  /**
   * The Worker has refused to let a member reconnect. We remove it as revoked, which tells the
   * other members to replace the key with which they encrypt their messages.
   */
  #revokeRefused(endpoint: Endpoint): void {
    // The room may not have noticed yet that the endpoint's socket is lost.
    const connected = this.#connected.find(endpoint)
    if (connected !== undefined) {
      this.#disconnect(connected, 'revoked', { code: 'lease-ended' })
    }

    this.#loadMembership().revoke(endpoint.peer, endpoint.session)
  }

  /** Interprets the code with which a member's socket has closed. */
  #removalReason(member: ConnectedMember, closeCode: number): RemovalReason {
    switch (closeCode) {
      case CLOSE_NORMAL:
        return 'closed'

      case CLOSE_REVOKED: {
        // The client says that it has lost its access. That makes the others replace the room's
        // key. On an edge without access control, any member could force this at will, so there it
        // is an ordinary leave.
        const hadAccess = this.#directory.getAccess(member).length > 0
        return hadAccess ? 'revoked' : 'closed'
      }

      case CLOSE_GOING_AWAY: {
        // A browser uses this code when a tab closes, but also for a handshake that the page has
        // abandoned in order to try again. So it is a leave only if the client has used the socket.
        const hasSent = member.activeAtMs >= member.joinedAtMs
        const wasUsed = hasSent || this.#directory.lastPingMs(member) > member.joinedAtMs
        return wasUsed ? 'closed' : 'lost'
      }

      default:
        return 'lost'
    }
  }

  #disconnect(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice = {}): void {
    const state = this.#loadState()
    if (this.#connected.wasRemoved(member)) {
      return
    }

    // The socket belongs to an earlier log, so the current one has nothing to record.
    if (member.header.logId !== state.logId) {
      return this.#connected.remove(member, reason, notice)
    }

    // After hibernation, we restore the room's counters (its *header*) from the attachments of the
    // open sockets, but cannot see the sockets whose close events are still queued. If this one has
    // a newer header than we restored, we may have reused log positions, so we have to restart.
    if (state.isOutdatedBy(member)) {
      return this.#restartWith(member)
    }

    this.#loadMembership().disconnect(member, reason, notice)
  }

  // ---- the room's state -------------------------------------------------------------------------

  /** Closes all sockets and forgets the room's state. Clients recover from this as from a crash. */
  #restart(): void {
    for (const member of this.#connected.all()) {
      this.#connected.remove(member, 'lost', { code: 'edge-changed' })
    }

    this.#state = undefined
  }

  /** Also closes a socket that the directory may no longer list, because it is closing. */
  #restartWith(member: ConnectedMember): void {
    this.#connected.remove(member, 'lost', { code: 'edge-changed' })
    this.#restart()
  }

  /**
   * Restores the state from the sockets' attachments. Begins a new log if that is impossible, or if
   * the old log has run out of positions.
   */
  #loadState(): RoomState {
    this.#state ??= RoomState.restore(this.#connected.all())

    if (this.#state === undefined || this.#state.position >= LOG_POSITION_MAX) {
      this.#restart()
      // The time distinguishes this log from earlier ones. 0 stands for no log.
      this.#state = RoomState.empty(Math.floor(this.#nowMs) + 1)
    }

    return this.#state
  }

  #loadMembership(): Membership {
    return new Membership({
      directory: this.#directory,
      connected: this.#connected,
      config: this.#config,
      state: this.#loadState(),
      originBytes: this.#originBytes,
      replayedBytes: this.#replayedBytes,
      nowMs: this.#nowMs,
      emit: (effect) => this.#emit(effect),
    })
  }

  #emit(effect: RoomEffect): void {
    this.#effects.push(effect)
  }
}
