// Decides who is in a room: who may join, who is reconnecting, and who has left. The room's machine
// (machine.ts) creates a new `Membership` for each join, leave, ban or sweep that it handles, and
// passes it the room's restored state and the current time.
//
// A member that loses its socket keeps its place for a grace period, and the others are told that
// it is reconnecting. Only joins and leaves enter the room's log, which is replayed to members that
// return. Everything else about a member is current state, which a returning client reads from the
// roster of members.
//
// An *endpoint* is one running client, such as a tab, and is named by its peer id and its
// `session`. A join's `stay` is the part with which it resumes its membership. An *absentee* is an
// endpoint outside the room that may still hold its key (absentees.ts).

import { concat, equalBytes } from '../../base/bytes.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PONG_TIMEOUT_MS } from '../../reconnecting-socket/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import type { LeftReason } from '../../wire/frame-registry.ts'
import { encode, type JoinFrame, type RosterMember } from '../../wire/frames.ts'
import { memberAddress } from '../../wire/member-address.ts'
import { createOwnEntry } from '../origin.ts'
import type { RoomConfig } from './config.ts'
import type { ConnectedMembers } from './connected-members.ts'
import type {
  JoinSource,
  MemberDirectory,
  RemovalNotice,
  RemovalReason,
  RoomEffect,
} from './host-interface.ts'
import { CONNECTIONS_OF_PEER_MAX } from './limits.ts'
import { type ConnectedMember, type Endpoint, newMember, setMetadata } from './member.ts'
import type { PeerBuckets } from './peer-buckets.ts'
import { ROOM_ITSELF, type StoredEntry } from './room-log.ts'
import type { RoomState } from './room-state.ts'
import type { ReconnectingMember } from './shares.ts'
import { keepAliveIntervalMs, type WelcomeFlags, welcomeFrames } from './welcome.ts'

export interface MembershipContext {
  readonly directory: MemberDirectory
  readonly connected: ConnectedMembers
  readonly config: RoomConfig
  readonly state: RoomState
  /**
   * In a *group* (a hidden room in which peers choose neighbours), the edge puts this many bytes
   * about each member's location in front of its metadata (../origin.ts).
   */
  readonly originBytes: number
  readonly replayedBytes: PeerBuckets
  readonly nowMs: number
  emit(effect: RoomEffect): void
}

export class Membership {
  readonly #context: MembershipContext
  readonly #state: RoomState
  readonly #connected: ConnectedMembers

  constructor(context: MembershipContext) {
    this.#context = context
    this.#state = context.state
    this.#connected = context.connected
  }

  // ---- joining ----------------------------------------------------------------------------------

  /** `access` is the frame with the member's rights. It is empty if the edge checks no rights. */
  join(join: JoinFrame, access: Uint8Array, source: JoinSource | undefined): void {
    const isOverIpLimit =
      source !== undefined && this.#countReservedPlaces(source, join) >= source.freePlaces
    if (isOverIpLimit) {
      return this.#context.emit({ kind: 'refuseJoin', code: 'edge-busy' })
    }

    const credentials = join.stay?.credentials ?? NO_BYTES
    const connected = this.#connected.find(join)

    // Remove the expired members first, so that they do not count against the room's size limit.
    this.sweep(connected)

    // A known session with the same credentials continues its membership. With other credentials,
    // the endpoint has left and is joining again.
    if (connected !== undefined) {
      if (equalBytes(connected.credentials, credentials)) {
        return this.#replaceSocket(connected, join)
      }

      this.disconnect(connected, 'closed', { code: 'superseded' })
    }

    const reconnecting = this.#state.findReconnecting(join)
    if (reconnecting !== undefined) {
      if (equalBytes(reconnecting.member.credentials, credentials)) {
        return this.#readmit(reconnecting, join)
      }

      this.#endGracePeriod(reconnecting, 'closed')
    }

    if (this.#makePlaceFor(join.peer)) {
      this.#admit(join, credentials, access)
    } else {
      this.#context.emit({ kind: 'refuseJoin', code: 'room-full' })
    }
  }

  /**
   * Counts the reconnecting members from the same IP address, apart from the one that is joining
   * now. They have no sockets, but their places still count against that address's limit.
   */
  #countReservedPlaces({ hash }: JoinSource, join: JoinFrame): number {
    const joinersRecord = this.#state.findReconnecting(join)
    const reserved = [...this.#state.reconnecting()].filter(
      (record) =>
        record !== joinersRecord && record.source === hash && record.untilMs > this.#context.nowMs,
    )

    return reserved.length
  }

  /** Returns false if the room is full, or if the peer has too many connections. */
  #makePlaceFor(peer: Uint8Array): boolean {
    const connectedCount = this.#connected.ofPeer(peer).length
    if (connectedCount >= CONNECTIONS_OF_PEER_MAX) {
      return false
    }

    // A tab that keeps crashing leaves reconnecting sessions behind, which could use up its peer's
    // connection limit. At that limit, we therefore end the oldest such session.
    const reconnecting = this.#reconnectingSessions(peer)
    const [oldest] = reconnecting
    if (oldest !== undefined && connectedCount + reconnecting.length >= CONNECTIONS_OF_PEER_MAX) {
      this.#endGracePeriod(oldest, 'timeout')
    }

    return this.#memberCount() < this.#context.config.peersMax
  }

  /** Begins a new membership. */
  #admit(join: JoinFrame, credentials: Uint8Array, access: Uint8Array): void {
    const { nowMs, emit } = this.#context

    // A small room forwards the newcomer's first handshake message, which saves it a round trip.
    const hello = this.#memberCount() < SMALL_ROOM_PEERS_MAX ? join.hello : NO_BYTES

    // Copy the fields, because views would keep the whole join in memory, including its hello.
    const entry: RosterMember = {
      address: memberAddress(this.#findFreeSlot(), join.session),
      peer: join.peer.slice(),
      session: join.session.slice(),
      joinPosition: this.#state.position + 1,
      connectedAtMs: this.#state.nextConnectedAtMs(join.stay?.term ?? 0, nowMs),
      credentials: credentials.slice(),
      metadata: join.metadata.slice(),
    }

    const member = newMember(entry, nowMs, join.stay?.audience)
    this.#state.addConnected(member)

    // The log omits the metadata, because its readers find the current value in the roster.
    const withoutMetadata = { ...entry, metadata: NO_BYTES }
    const frame = encode({ kind: 'joined', member: withoutMetadata, hello: NO_BYTES })
    this.#state.append({ sender: ROOM_ITSELF, frame, access }, nowMs, member)

    emit({ kind: 'accept', member })
    this.#sendWelcome(member, join, { resumed: false, greeted: hello.length > 0 })
    this.#sendToAll(encode({ kind: 'joined', member, hello }), { except: member })
  }

  /** Continues the membership of a member that returns within its grace period. */
  #readmit(record: ReconnectingMember, join: JoinFrame): void {
    const { nowMs } = this.#context
    const connectedAtMs = this.#state.nextConnectedAtMs(join.stay?.term ?? 0, nowMs)
    const member = newMember({ ...record.member, connectedAtMs }, nowMs, record.audience)

    this.#state.removeReconnecting(record)
    this.#state.addConnected(member)
    this.#resume(member, join)
  }

  /** Moves a member to a new socket before the room has noticed that the old one is lost. */
  #replaceSocket(member: ConnectedMember, join: JoinFrame): void {
    // Joining counts as a ping. The new socket has not pinged yet, so with the old join time the
    // next sweep would treat the member as silent.
    const { nowMs } = this.#context
    member.joinedAtMs = nowMs

    // The member may have resigned its old term to some of the others (../host-election.ts).
    member.connectedAtMs = this.#state.nextConnectedAtMs(join.stay?.term ?? 0, nowMs)
    this.#resume(member, join)
  }

  #resume(member: ConnectedMember, join: JoinFrame): void {
    const { originBytes, emit } = this.#context
    setMetadata(member, join.metadata.subarray(originBytes), originBytes)

    emit({ kind: 'accept', member })
    this.#sendWelcome(member, join, { resumed: true, greeted: false })
    this.#sendToAll(encode({ kind: 'returned', member }), { except: member })
  }

  #sendWelcome(member: ConnectedMember, join: JoinFrame, flags: WelcomeFlags): void {
    const { config, state, replayedBytes, nowMs, emit } = this.#context
    const roster = [...this.#rosterFor(member)]
    const context = { config, state, roster, replayedBytes, nowMs }

    for (const frame of welcomeFrames(context, member, join, flags)) {
      emit({ kind: 'send', to: member, frame })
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

  /** Lists the other members. In a group, a member also gets its own entry (../origin.ts). */
  *#rosterFor(member: ConnectedMember): Iterable<RosterMember> {
    if (this.#context.originBytes > 0) {
      yield createOwnEntry(member)
    }

    for (const other of this.#connected.all()) {
      if (other !== member) {
        yield other
      }
    }

    for (const record of this.#state.reconnecting()) {
      yield record.member
    }
  }

  /**
   * Returns the lowest free index in the table of members, which becomes part of the newcomer's
   * address. One always exists, because `peersMax` is below the number of slots. The slots of
   * members that this input has removed count as taken, since frames to them may be in flight.
   */
  #findFreeSlot(): number {
    let slot = 0
    while (this.#context.directory.isSlotTaken(slot) || this.#state.isSlotReserved(slot)) {
      slot++
    }

    return slot
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Removes a member's socket. The member leaves at once if it wanted to or has lost access.
   * Otherwise it keeps its place for what remains of its grace period.
   */
  disconnect(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice = {}): void {
    const { directory, nowMs } = this.#context
    const untilMs = Math.floor(this.#lostAtMs(member, reason) + RECONNECT_GRACE_MS)
    const access = directory.getAccess(member)
    const source = directory.getSourceHash(member)

    this.#state.removeConnected(member)
    this.#connected.remove(member, reason, notice)

    if (reason === 'closed' || reason === 'revoked') {
      return this.#logLeave(member, reason, access)
    }

    // A member that went silent long ago has already used up its grace period.
    if (untilMs <= nowMs) {
      return this.#logLeave(member, 'timeout', access)
    }

    const { address, peer, session, joinPosition, credentials, metadata } = member
    this.#state.addReconnecting({
      kind: 'reconnecting',
      member: { address, peer, session, joinPosition, connectedAtMs: 0, credentials, metadata },
      untilMs,
      audience: member.audience,
      source,
      hasLostAccess: notice.code === 'lease-ended',
      access,
    })

    const graceMs = Math.ceil(untilMs - nowMs)
    this.#sendToAll(encode({ kind: 'reconnecting', address, graceMs }))
  }

  /**
   * Tells the members that a peer has lost access. This covers its endpoints that have no socket:
   * the reconnecting ones and the absentees. With `session`, only that endpoint has lost access.
   */
  revoke(peer: Uint8Array, session?: Uint8Array): void {
    const isAffected = (endpoint: Endpoint) =>
      session === undefined || equalBytes(endpoint.session, session)

    for (const record of this.#reconnectingSessions(peer)) {
      if (isAffected(record.member)) {
        this.#endGracePeriod(record, 'revoked')
      }
    }

    for (const absentee of this.#state.absentees.ofPeer(peer).filter(isAffected)) {
      const position = this.#state.position + 1
      const frame = encode({ kind: 'revoked', position, peer, session: absentee.session })
      this.#appendAndSendToAll({
        frame,
        absentee: concat([peer, absentee.session]),
        access: NO_BYTES,
      })
    }
  }

  /**
   * Disconnects the members that have been silent for the presence timeout, apart from `except`,
   * and removes those whose grace period is over.
   */
  sweep(except: ConnectedMember | undefined): void {
    const { config, nowMs } = this.#context
    this.#state.expireEntries(nowMs)

    for (const record of [...this.#state.reconnecting()]) {
      if (record.untilMs <= nowMs) {
        this.#endGracePeriod(record, record.hasLostAccess ? 'revoked' : 'timeout')
      }
    }

    for (const member of this.#connected.all()) {
      if (member !== except && nowMs - this.#lastActivityMs(member) > config.presenceTimeoutMs) {
        this.disconnect(member, 'vanished', { code: 'vanished' })
      }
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

  #endGracePeriod(record: ReconnectingMember, reason: LeftReason): void {
    this.#state.removeReconnecting(record)
    this.#logLeave(record.member, reason, record.access)
  }

  #logLeave(
    { address, peer, session }: RosterMember,
    reason: LeftReason,
    access: Uint8Array,
  ): void {
    const frame = encode({ kind: 'left', position: this.#state.position + 1, address, reason })

    // We remember a member that leaves as an absentee, in case it is banned while its key is still
    // in use. A revoked member is not remembered, because the others stop using its keys at once.
    const absentee = reason === 'revoked' ? NO_BYTES : concat([peer, session])
    this.#appendAndSendToAll({ frame, absentee, access })
  }

  #appendAndSendToAll(details: Pick<StoredEntry, 'frame' | 'absentee' | 'access'>): void {
    this.#state.append({ sender: ROOM_ITSELF, ...details }, this.#context.nowMs)
    this.#sendToAll(details.frame)
  }

  #sendToAll(frame: Uint8Array, { except }: { except?: ConnectedMember } = {}): void {
    this.#context.emit({ kind: 'sendAll', except, frame, lossy: false })
  }

  #reconnectingSessions(peer: Uint8Array): ReconnectingMember[] {
    return [...this.#state.reconnecting()].filter(({ member }) => equalBytes(member.peer, peer))
  }

  #memberCount(): number {
    return this.#connected.all().length + this.#state.reconnectingCount
  }
}
