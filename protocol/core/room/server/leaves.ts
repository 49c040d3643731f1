// Decides when a room's members leave. The room's machine (machine.ts) creates a `Leaves` for each
// closed socket, ban or sweep that it handles. joins.ts is the other half.
//
// A member that loses its socket keeps its place for a *grace period*, and the others are told that
// it is reconnecting. An *absentee* is a client outside the room that may still hold the key with
// which the members encrypt, so they must be told if it is banned. absentees.ts derives that list
// from the log entries that name an endpoint.

import { equalBytes } from '../../base/bytes.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { PONG_TIMEOUT_MS } from '../../reconnecting-socket/limits.ts'
import type { LeftReason } from '../../wire/frame-registry.ts'
import { encode, type RosterMember } from '../../wire/frames.ts'
import type { ConnectedMembers } from './connected-members.ts'
import type { RemovalNotice, RemovalReason } from './host-interface.ts'
import type { NewEntry } from './log-entry.ts'
import type { ConnectedMember, Endpoint } from './member.ts'
import { hasFailedProbe, hasOpenProbe, requestPing } from './probes.ts'
import type { RoomContext } from './room-context.ts'
import type { RoomState } from './room-state.ts'
import type { ReconnectingMember } from './shares.ts'
import { keepAliveIntervalMs } from './welcome.ts'

/** The member list shows a reconnecting member with this `connectedAtMs`. */
const NOT_CONNECTED = 0

/** Timeouts that end within this time of each other share one sweep. */
const SHARED_SWEEP_MS = 1_000

export class Leaves {
  readonly #context: RoomContext
  /** Has the log and the reconnecting members, and saves them with the connected ones. */
  readonly #state: RoomState
  /** The members that have a socket. Removing one closes that socket. */
  readonly #connected: ConnectedMembers

  constructor(context: RoomContext) {
    this.#context = context
    this.#state = context.state
    this.#connected = context.connected
  }

  /**
   * Removes a member's socket. The member leaves at once if it wanted to or was revoked. Otherwise
   * it keeps its place for what remains of its grace period.
   */
  disconnect(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice = {}): void {
    const { directory, nowMs } = this.#context
    const untilMs = Math.floor(this.#lostAtMs(member, reason) + RECONNECT_GRACE_MS)
    const accessFrame = directory.getAccessFrame(member)
    const ipHash = directory.getIpHash(member)

    this.#state.removeConnected(member)
    this.#connected.remove(member, reason, notice)

    if (reason === 'closed' || reason === 'revoked') {
      return this.#logLeave(member, reason, accessFrame)
    }

    // A member that went silent long ago has already used up its grace period.
    if (untilMs <= nowMs) {
      return this.#logLeave(member, 'timeout', accessFrame)
    }

    const { address, peer, session, joinPosition, credentials, metadata } = member

    // A member whose access has merely expired may still return with a renewed lease.
    this.#state.addReconnecting({
      kind: 'reconnecting',
      member: {
        address,
        peer,
        session,
        joinPosition,
        connectedAtMs: NOT_CONNECTED,
        credentials,
        metadata,
      },
      untilMs,
      ipHash,
      isLeaseExpired: notice.code === 'lease-ended',
      accessFrame,
    })

    this.#sendToAll(encode({ kind: 'reconnecting', address }))
  }

  /**
   * Tells the members that a peer has lost access. This covers its endpoints that have no socket:
   * the reconnecting ones and the absentees. With `session`, only that endpoint has lost access.
   */
  revoke(peer: Uint8Array, session?: Uint8Array): void {
    const isAffected = (endpoint: Endpoint) =>
      session === undefined || equalBytes(endpoint.session, session)

    for (const record of this.#state.reconnectingOf(peer)) {
      if (isAffected(record.member)) {
        this.endGracePeriod(record, 'revoked')
      }
    }

    for (const absentee of this.#state.absentees.ofPeer(peer).filter(isAffected)) {
      const position = this.#state.position + 1
      const frame = encode({ kind: 'revoked', position, peer, session: absentee.session })

      // This entry also ends the endpoint's time as an absentee.
      this.#appendAndSendToAll({ kind: 'revocation', frame, absentee })
    }
  }

  /** Revokes the peers that `isBanned` selects among the reconnecting members and the absentees. */
  revokeWhere(isBanned: (peer: Uint8Array, accessFrame: Uint8Array) => boolean): void {
    const reconnecting = [...this.#state.reconnecting()].map(({ member, accessFrame }) => ({
      peer: member.peer,
      accessFrame,
    }))

    for (const { peer, accessFrame } of [...reconnecting, ...this.#state.absentees.all()]) {
      if (isBanned(peer, accessFrame)) {
        this.revoke(peer)
      }
    }
  }

  /**
   * After the room has restarted, a member that returns (the `witness`) names the other members
   * that it still expects back. We record them as absentees, and check whether they are banned.
   */
  addAwaited(endpoints: readonly Endpoint[], witness: ConnectedMember): void {
    const { nowMs, emit } = this.#context
    if (this.#connected.wasRemoved(witness)) {
      return
    }

    for (const endpoint of endpoints) {
      if (this.#state.absentees.addAwaited(endpoint, witness, nowMs)) {
        emit({ kind: 'checkBan', peer: endpoint.peer })
      }
    }
  }

  /**
   * Disconnects the members that have been silent for the presence timeout or throughout a probe
   * (probes.ts), apart from `except`. Also removes those whose grace period is over.
   */
  sweep(except: ConnectedMember | undefined): void {
    const { config, nowMs } = this.#context
    this.#state.expireEntries(nowMs)

    for (const record of [...this.#state.reconnecting()]) {
      if (record.untilMs <= nowMs) {
        this.endGracePeriod(record, record.isLeaseExpired ? 'revoked' : 'timeout')
      }
    }

    for (const member of this.#connected.all()) {
      const hasTimedOut = nowMs - this.#lastActivityMs(member) > config.presenceTimeoutMs
      if (member !== except && (hasTimedOut || hasFailedProbe(this.#context, member))) {
        this.disconnect(member, 'vanished', { code: 'vanished' })
      }
    }
  }

  /**
   * Sweeps at a member's request, and asks it to ping when the next grace period or probe ends. In
   * a small room, that ping is another sweep. A large one gets frequent sweeps anyway.
   */
  sweepFor(requester: ConnectedMember): void {
    this.sweep(requester)

    const { directory } = this.#context
    const probed = this.#connected.all().filter((member) => hasOpenProbe(directory, member))
    const timeoutsAtMs = [
      ...probed.map(({ probeEndsAtMs }) => probeEndsAtMs),
      ...[...this.#state.reconnecting()].map(({ untilMs }) => untilMs),
    ].sort((one, other) => one - other)

    const [firstAtMs = 0] = timeoutsAtMs
    const sweepAtMs = timeoutsAtMs.findLast((atMs) => atMs <= firstAtMs + SHARED_SWEEP_MS)
    if (sweepAtMs !== undefined) {
      requestPing(this.#context, requester, sweepAtMs)
    }
  }

  /**
   * Returns when the member's grace period begins. That is normally now. For a member that has gone
   * silent, it is the time at which its first missing ping would have timed out.
   */
  #lostAtMs(member: ConnectedMember, reason: RemovalReason): number {
    const { config, nowMs } = this.#context
    if (reason !== 'vanished') {
      return nowMs
    }

    const nextPingAtMs = this.#lastActivityMs(member) + keepAliveIntervalMs(config)
    return Math.min(nowMs, nextPingAtMs + PONG_TIMEOUT_MS)
  }

  #lastActivityMs(member: ConnectedMember): number {
    return Math.max(this.#context.directory.lastPingMs(member), member.activeAtMs)
  }

  endGracePeriod(record: ReconnectingMember, reason: LeftReason): void {
    this.#state.removeReconnecting(record)
    this.#logLeave(record.member, reason, record.accessFrame)
  }

  #logLeave(
    { address, peer, session }: RosterMember,
    reason: LeftReason,
    accessFrame: Uint8Array,
  ): void {
    const frame = encode({ kind: 'left', position: this.#state.position + 1, address, reason })

    // We remember a member that leaves as an absentee, in case it is banned while its key is still
    // in use. A revoked member is not remembered, because the others stop using its keys at once.
    const absentee = reason === 'revoked' ? undefined : { peer, session }
    this.#appendAndSendToAll({ kind: 'leave', frame, accessFrame, absentee })
  }

  #appendAndSendToAll(entry: NewEntry): void {
    this.#state.append(entry, this.#context.nowMs)
    this.#sendToAll(entry.frame)
  }

  #sendToAll(frame: Uint8Array): void {
    this.#context.emit({ kind: 'sendAll', except: undefined, frame, lossy: false })
  }
}
