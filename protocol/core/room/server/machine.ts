// Decides what happens in a signaling room: who joins, who leaves, and where each message goes.
//
// This file restores the room's state and dispatches the inputs. joins.ts, leaves.ts and
// member-messages.ts handle them.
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
// The Durable Object (durable-objects/core/signaling-room.ts) or the simulator runs the machine. It
// stores each member in an *attachment*, the data that Cloudflare keeps with a socket while the
// object hibernates. The machine loads only the members that it needs, so relaying a frame loads
// just two, even in a room of 1,000.

import type { Machine } from '../../base/machine-interface.ts'
import { NO_BYTES } from '../../base/units.ts'
import { WIRE_VERSION } from '../../wire/frame-registry.ts'
import type { JoinFrame } from '../../wire/frames.ts'
import { ORIGIN_BYTES } from '../origin.ts'
import { removalReason } from './close-codes.ts'
import type { RoomConfig } from './config.ts'
import { ConnectedMembers } from './connected-members.ts'
import type {
  IpAllowance,
  MemberDirectory,
  RemovalNotice,
  RemovalReason,
  RoomEffect,
  RoomInput,
} from './host-interface.ts'
import { Joins } from './joins.ts'
import { Leaves } from './leaves.ts'
import {
  CREDENTIALS_BYTES_MAX,
  HELLO_BYTES_MAX,
  LOG_POSITION_MAX,
  METADATA_BYTES_MAX,
  REPLAY_RATE,
} from './limits.ts'
import type { ConnectedMember, Endpoint } from './member.ts'
import { MemberMessages } from './member-messages.ts'
import { PeerBuckets } from './peer-buckets.ts'
import type { RoomContext } from './room-context.ts'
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
   * A room has no timers. Instead, its members regularly send `sweep` frames, which make it check
   * for timeouts.
   */
  readonly wakeAtMs = undefined
  readonly #directory: MemberDirectory
  readonly #connected: ConnectedMembers
  readonly #config: RoomConfig
  /** How many bytes the edge writes in front of each member's metadata. */
  readonly #originBytes: number
  /** Limits how many bytes of the log are replayed to each peer. */
  readonly #replayBudget = new PeerBuckets(REPLAY_RATE)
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
      restoreOrRestart: () => this.#restoreOrRestart(),
      createLeaves: () => this.#createLeaves(),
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

      case 'socketClosed': {
        const reason = removalReason(input.code, input.member, this.#directory)
        return this.#disconnect(input.member, reason)
      }

      case 'slowReader':
        return this.#disconnect(input.member, 'expelled', { code: 'slow-reader' })

      case 'ban':
        return this.#createLeaves().revoke(input.peer)

      case 'banWhere':
        return this.#createLeaves().revokeWhere(input.isBanned)

      case 'reconnectRefused':
        return this.#revokeRefused(input.endpoint)

      case 'evict': {
        const { member, code, retryAfterMs } = input

        // The deployment has changed, which affects every socket and not only this one.
        if (code === 'edge-changed') {
          return this.#removeAndRestart(member)
        }

        // A *lease* is a member's time-limited access. It also ends if the server that renews it is
        // briefly down, so the member may still return.
        const reason = code === 'lease-ended' ? 'lost' : 'revoked'
        return this.#disconnect(member, reason, { code, retryAfterMs })
      }
    }
  }

  // ---- joining and leaving ----------------------------------------------------------------------

  #join(join: JoinFrame, accessFrame: Uint8Array, ip: IpAllowance | undefined): void {
    if (join.version !== WIRE_VERSION) {
      return this.#emit({ kind: 'refuseJoin', code: 'version-mismatch' })
    }

    const isTooLarge =
      join.metadata.length > METADATA_BYTES_MAX ||
      join.hello.length > HELLO_BYTES_MAX ||
      (join.membership?.credentials.length ?? 0) > CREDENTIALS_BYTES_MAX
    if (isTooLarge) {
      return this.#emit({ kind: 'refuseJoin', code: 'too-large' })
    }

    new Joins(this.#createContext()).join(join, accessFrame, ip)
  }

  /**
   * The Worker has refused to let a member reconnect. We remove it as revoked, which tells the
   * other members to replace the key with which they encrypt their messages.
   */
  #revokeRefused(endpoint: Endpoint): void {
    // The room may still list the endpoint's old socket, so we close it. A member whose lease ends
    // normally gets time to return, but this one has already tried, and was refused.
    const connected = this.#connected.find(endpoint)
    if (connected !== undefined) {
      this.#disconnect(connected, 'revoked', { code: 'lease-ended' })
    }

    this.#createLeaves().revoke(endpoint.peer, endpoint.session)
  }

  #disconnect(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice = {}): void {
    // Loading the state can restart the room, which removes every member, including this one.
    const state = this.#restoreOrRestart()
    if (this.#connected.wasRemoved(member)) {
      return
    }

    // The socket belongs to an earlier log, so the current one has nothing to record.
    if (member.counters.logId !== state.logId) {
      return this.#connected.remove(member, reason, notice)
    }

    // After hibernation, we restore the room's counters from the attachments of the open sockets,
    // but cannot see the sockets whose close events are still queued. If this one has newer
    // counters than we restored, we may have reused log positions, so we have to restart.
    if (state.isOutdatedBy(member)) {
      return this.#removeAndRestart(member)
    }

    this.#createLeaves().disconnect(member, reason, notice)
  }

  // ---- the room's state -------------------------------------------------------------------------

  /** Closes all sockets and forgets the room's state. Clients recover from this as from a crash. */
  #restart(): void {
    for (const member of this.#connected.all()) {
      this.#connected.remove(member, 'lost', { code: 'edge-changed' })
    }

    this.#state = undefined
  }

  /** `#restart` alone could miss this member, as the directory may not list a closing socket. */
  #removeAndRestart(member: ConnectedMember): void {
    this.#connected.remove(member, 'lost', { code: 'edge-changed' })
    this.#restart()
  }

  /**
   * Restores the state from the sockets' attachments. If that is impossible, or the log has run out
   * of positions, it closes all sockets and begins a new log.
   */
  #restoreOrRestart(): RoomState {
    this.#state ??= RoomState.restore(this.#connected.all())

    if (this.#state === undefined || this.#state.position >= LOG_POSITION_MAX) {
      this.#restart()

      // The time distinguishes this log from earlier ones. We add 1, because 0 stands for no log.
      const logId = Math.floor(this.#nowMs) + 1
      this.#state = RoomState.empty(logId)
    }

    return this.#state
  }

  /** Creates the handler for departures. This loads the state, and can restart the room. */
  #createLeaves(): Leaves {
    return new Leaves(this.#createContext())
  }

  /** Collects what a handler needs for one input. This too can restart the room. */
  #createContext(): RoomContext {
    return {
      directory: this.#directory,
      connected: this.#connected,
      config: this.#config,
      state: this.#restoreOrRestart(),
      originBytes: this.#originBytes,
      replayBudget: this.#replayBudget,
      nowMs: this.#nowMs,
      emit: (effect) => this.#emit(effect),
    }
  }

  #emit(effect: RoomEffect): void {
    this.#effects.push(effect)
  }
}
