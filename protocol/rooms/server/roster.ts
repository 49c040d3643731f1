// The part of a room that needs all of its members: who joins and leaves, the room's time, and the
// tails from which a new socket gets what it has missed. README.md defines the terms.
//
// The room's machine (machine.ts) creates the roster for the first input that needs it after the
// object wakes. That loads every member, from the sockets and from storage.

import { concat, equalBytes } from '../../core/base/formats/bytes.ts'
import { toMapKey } from '../../core/base/formats/encoding.ts'
import { RECONNECT_GRACE_MS } from '../../core/base/timeouts.ts'
import { KeyedRateLimiter } from '../../core/base/token-bucket.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { PONG_TIMEOUT_MS } from '../../core/reconnecting-socket/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../core/webrtc/negotiation/limits.ts'
import { type MemberState, WIRE_VERSION } from '../../core/wire/frame-registry.ts'
import { encode, type JoinFrame, type Mark, type RosterMember } from '../../core/wire/frames.ts'
import { findParentOfNewcomer } from '../key-tree.ts'
import { createOwnEntry } from '../origin.ts'
import { Awaited } from './awaited.ts'
import type { RoomConfig } from './config.ts'
import type {
  IpAllowance,
  MemberDirectory,
  RemovalNotice,
  RemovalReason,
  RoomEffect,
} from './host-interface.ts'
import {
  CONNECTIONS_OF_PEER_MAX,
  KEEP_ALIVE_MS,
  LEFT_MEMBERS_MAX,
  LOG_RETENTION_MS,
  PEER_BUCKETS_MAX,
  REPLAY_RATE,
  ROOM_TAILS_BYTES_MAX,
  SAVED_TAIL_BYTES_MAX,
  TAIL_BYTES_MAX,
  TIME_LEAD_MAX_MS,
  WHOLE_TAIL_ROWS_MAX,
} from './limits.ts'
import {
  addressSlot,
  type Endpoint,
  FRESH_SOCKET,
  isSameEndpoint,
  loggedBytes,
  type Member,
  memberAddress,
  newMember,
  packMember,
} from './member.ts'

/** What the roster shares with the room's machine. */
export interface Room {
  readonly directory: MemberDirectory
  readonly config: RoomConfig
  /** How many bytes the edge writes in front of each member's metadata (../origin.ts). */
  readonly originBytes: number
  /** When the current input arrived, by the real clock. */
  nowMs: number
  emit(effect: RoomEffect): void
}

type Membership = NonNullable<JoinFrame['membership']>
type LeftState = Exclude<MemberState, 'connected' | 'reconnecting'>

const NO_MARK: Mark = { number: 0, seenAtMs: 0 }
const NO_MEMBERSHIP: Membership = {
  positionMs: 0,
  wantsReplay: false,
  mark: NO_MARK,
  credentials: NO_BYTES,
}

/** Half of the maximum message size, so that two roster frames fit into one batch. */
const ROSTER_FRAME_BYTES = 32_000
/** The size of a listing without its credentials and metadata. */
const LISTING_FIXED_BYTES = 78

/** By this time after a row was written, its member has either returned or been forgotten. */
const ROW_LIFETIME_MS = RECONNECT_GRACE_MS + LOG_RETENTION_MS

/** The factor by which tails shrink in each step, when together they are too large. */
const TRIM_FACTOR = 7 / 8

export class Roster {
  readonly #room: Room
  /** The members without a socket, in the order of their last change. Each has a stored row. */
  readonly #absent: Set<Member>
  readonly #awaited = new Awaited()
  readonly #replayBudget = new KeyedRateLimiter(PEER_BUCKETS_MAX)
  /** The latest time that the room has given out. */
  #timeMs = 0
  #openedAtMs = 0
  /** Members that left up to this time may have been forgotten early. */
  #evictedUpToMs = 0
  /** An upper bound for the size of all tails. `#trimTails` counts it again. */
  #tailBytes = 0
  /** An alarm is pending for as long as there are rows, so that not even a restart strands them. */
  #isAlarmSet: boolean

  constructor(room: Room) {
    this.#room = room
    this.#absent = new Set(room.directory.loadAbsent().sort(byChange))
    this.#isAlarmSet = this.#absent.size > 0

    for (const member of this.#everyone()) {
      this.#timeMs = Math.max(this.#timeMs, member.latestMs)
      this.#openedAtMs = Math.max(this.#openedAtMs, member.openedAtMs)
      this.#evictedUpToMs = Math.max(this.#evictedUpToMs, member.evictedUpToMs)
    }

    this.#trimTails()
  }

  /** The directory still lists a member that we have removed, until that effect is performed. */
  connected(): Member[] {
    return [...this.#room.directory.all()].filter(isConnected)
  }

  reconnecting(): Member[] {
    return [...this.#absent].filter(({ state }) => state === 'reconnecting')
  }

  #everyone(): Member[] {
    return [...this.#absent, ...this.connected()]
  }

  /** The peer's connected and reconnecting members. */
  #presentOf(peer: Uint8Array): Member[] {
    const reconnecting = this.reconnecting().filter((member) => equalBytes(member.peer, peer))
    return [...reconnecting, ...this.#room.directory.ofPeer(peer).filter(isConnected)]
  }

  #findPresent(endpoint: Endpoint): Member | undefined {
    return this.#presentOf(endpoint.peer).find((member) => isSameEndpoint(member, endpoint))
  }

  // ---- time -------------------------------------------------------------------------------------

  /** Returns a time that is later than all before it, and not behind the clock. */
  #issueTime(): number {
    this.#timeMs = Math.max(Math.floor(this.#room.nowMs), this.#timeMs + 1)
    return this.#timeMs
  }

  /** Makes all further times later than this one, which a client knows. */
  advanceTo(timeMs: number): void {
    const trustedMs = Math.min(timeMs, Math.floor(this.#room.nowMs) + TIME_LEAD_MAX_MS)
    this.#timeMs = Math.max(this.#timeMs, trustedMs)
  }

  #setState(member: Member, state: MemberState): void {
    member.state = state
    member.changedAtMs = this.#issueTime()
    member.latestMs = member.changedAtMs
  }

  // ---- joining ----------------------------------------------------------------------------------

  join(join: JoinFrame, ip: IpAllowance | undefined): void {
    const { config, originBytes, nowMs, emit } = this.#room
    const membership = join.membership ?? NO_MEMBERSHIP

    // Reconnecting members have no sockets, but their places still count against their IP address.
    const isReservedFromIp = (member: Member) =>
      member.ipHash === ip?.hash && member.untilMs > nowMs && !isSameEndpoint(member, join)
    if (ip && this.reconnecting().filter(isReservedFromIp).length >= ip.remainingMembers) {
      return emit({ kind: 'refuseJoin', code: 'edge-busy' })
    }

    this.advanceTo(membership.positionMs)
    if (this.connected().length === 0) {
      this.#openedAtMs = Math.floor(nowMs)
    }

    // Silent members must not count against the room's size. The one that joins is not silent,
    // however long its old socket has been.
    this.sweep(join)

    // With other credentials, the endpoint has left and is joining again.
    let member = this.#findPresent(join)
    if (member !== undefined && !equalBytes(member.credentials, membership.credentials)) {
      if (isConnected(member)) {
        this.disconnect(member, 'closed', { code: 'superseded' })
      } else {
        this.#leave(member, 'closed')
      }

      member = undefined
    }

    const resumed = member !== undefined
    let hello: Uint8Array = NO_BYTES
    let parent: Member | undefined

    if (member !== undefined) {
      this.#resume(member, membership.mark)
      setMetadata(member, join.metadata.subarray(originBytes), originBytes)
    } else {
      const memberCount = this.#makePlaceFor(join.peer)
      if (memberCount >= config.peersMax) {
        const detail = Number.isFinite(memberCount)
          ? `the room has reached its limit of ${config.peersMax} tabs; wait for a place, or raise ROOM_PEERS_MAX at the edge`
          : `this user already has ${CONNECTIONS_OF_PEER_MAX} tabs in the room; close one of them, on any device`
        return emit({ kind: 'refuseJoin', code: 'room-full', detail })
      }

      // Forwarding the newcomer's first frame saves it a round trip. In a small room everyone has
      // keys for it, and in a large one its parent.
      if (memberCount < SMALL_ROOM_PEERS_MAX) {
        hello = join.hello
      } else if (join.hello.length > 0) {
        parent = this.#findConnectedParent()
      }

      member = this.#createMember(join, membership)
    }

    member.openedAtMs = this.#openedAtMs
    emit({ kind: 'accept', member })

    const greeted = hello.length > 0 || parent !== undefined
    for (const frame of this.#welcome(member, membership, resumed, greeted)) {
      emit({ kind: 'send', to: member, frame })
    }

    const frame = encode({ kind: 'member', member, hello })
    emit({ kind: 'sendAll', except: member, frame, lossy: false })

    if (parent !== undefined) {
      const relayed = encode({ kind: 'relay', address: member.address, payload: join.hello })
      emit({ kind: 'send', to: parent, frame: relayed })
    }
  }

  #findConnectedParent(): Member | undefined {
    const parent = findParentOfNewcomer([...this.connected(), ...this.reconnecting()])
    return parent && isConnected(parent) ? parent : undefined
  }

  /** Returns the number of members, or infinity if the peer has too many connections. */
  #makePlaceFor(peer: Uint8Array): number {
    // A tab that keeps crashing leaves reconnecting sessions behind, which could use up its peer's
    // limit. The oldest of them therefore gives way.
    const [oldest, ...others] = this.#presentOf(peer)
    if (oldest !== undefined && others.length + 1 >= CONNECTIONS_OF_PEER_MAX) {
      if (isConnected(oldest)) {
        return Number.POSITIVE_INFINITY
      }

      this.#leave(oldest, 'timeout')
    }

    return this.connected().length + this.reconnecting().length
  }

  #createMember(join: JoinFrame, { mark, credentials }: Membership): Member {
    // Slot 0 is never used, so that no member has the address 0.
    const reserved = new Set([...this.#absent].map(({ address }) => addressSlot(address)))
    let slot = 1
    while (reserved.has(slot) || this.#room.directory.isSlotTaken(slot)) {
      slot++
    }

    // We copy the bytes, because views would keep the whole join in memory.
    const sinceMs = this.#issueTime()
    const listing: RosterMember = {
      address: memberAddress(slot, join.session),
      peer: join.peer.slice(),
      session: join.session.slice(),
      state: 'connected',
      sinceMs,
      changedAtMs: sinceMs,
      mark,
      credentials: credentials.slice(),
      metadata: join.metadata.slice(),
    }

    return newMember(listing, this.#room.nowMs)
  }

  /** The member may still have a socket that it has given up. It then keeps its rate limits. */
  #resume(member: Member, mark: Mark): void {
    if (!isConnected(member)) {
      this.#forget(member)
      Object.assign(member, FRESH_SOCKET)
    }

    member.joinedAtMs = this.#room.nowMs
    member.activeAtMs = 0
    raiseMark(member, mark)
    this.#setState(member, 'connected')
  }

  /** Returns the first frames of a new socket. */
  #welcome(member: Member, membership: Membership, resumed: boolean, greeted: boolean) {
    const { config, originBytes, nowMs } = this.#room

    // Nobody may read from before its own join, whichever position it claims, unless it is awaited.
    const awaited = this.#awaited.find(member)
    const sinceMs = Math.min(member.sinceMs, awaited?.sinceMs ?? member.sinceMs)
    const fromMs = Math.max(membership.positionMs, sinceMs)
    if (awaited !== undefined) {
      awaited.hasReturned = true
    }

    const welcome = encode({
      kind: 'welcome',
      version: WIRE_VERSION,
      resumed,
      hasGap: this.#evictedUpToMs > fromMs || this.#wasOutside(member, membership),
      greeted,
      address: member.address,
      keepAliveMs: keepAliveIntervalMs(config),
      presenceTimeoutMs: config.presenceTimeoutMs,
      peersMax: config.peersMax,
      tokensPerSecond: config.tokens.perSecond,
      tokensBurst: config.tokens.burst,
      bytesPerSecond: config.bytes.perSecond,
      bytesBurst: config.bytes.burst,
      openedAtMs: this.#openedAtMs,
      sinceMs: member.sinceMs,
      joinedAtMs: member.changedAtMs,
      nowMs: Math.floor(nowMs),
    })

    const others = this.#everyone().filter(
      (other) => !isSameEndpoint(other, member) && (!hasLeft(other) || other.changedAtMs > fromMs),
    )

    // A peer that is over its budget gets no replay at all, and asks the senders instead.
    const replayFromMs = Math.max(fromMs, nowMs - LOG_RETENTION_MS)
    const missed = (membership.wantsReplay ? others : [])
      .flatMap(({ tail }) => tail.after(replayFromMs))
      .sort((one, other) => one.atMs - other.atMs)
      .map(({ frame }) => frame)
    const missedBytes = missed.reduce((sum, frame) => sum + frame.length, 0)
    const budget = this.#replayBudget.take(toMapKey(member.peer), REPLAY_RATE, missedBytes, nowMs)
    const replay = budget.ok ? missed : []

    // The Durable Object sends the rights of the connected members. Rights belong to a session, so
    // those of an earlier membership must not overwrite them.
    const rights = others
      .filter((other) => other.accessFrame.length > 0)
      .filter((other) => !this.#room.directory.ofPeer(other.peer).some(isNewerMembership(other)))
      .map(({ accessFrame }) => accessFrame)

    const revoked = this.#awaited
      .missing()
      .flatMap(({ revoked }) => (revoked && revoked.changedAtMs > fromMs ? [revoked] : []))
    const ownEntry = originBytes > 0 ? [createOwnEntry(member)] : []

    return [welcome, ...replay, ...rights, ...rosterFrames([...ownEntry, ...revoked, ...others])]
  }

  /**
   * True if the client has been outside the room since its position. This does not depend on which
   * socket began its new membership, because that socket's welcome may never have arrived.
   */
  #wasOutside(member: Member, { positionMs, credentials }: Membership): boolean {
    if (positionMs === 0 || member.sinceMs <= positionMs) {
      return false
    }

    const hasLeftBefore = [...this.#absent].some(
      (other) =>
        other.changedAtMs > positionMs &&
        isSameEndpoint(other, member) &&
        equalBytes(other.credentials, credentials),
    )

    // After a restart, everybody begins a new membership, and is awaited for a grace period. The
    // room's time may be ahead of the clock, which must not shorten that period.
    const returnedAtMs = Math.min(member.sinceMs, this.#room.nowMs)
    return hasLeftBefore || returnedAtMs > this.#openedAtMs + RECONNECT_GRACE_MS
  }

  /** After a restart, a member that has returned names the others that it expects back. */
  addAwaited(endpoints: readonly Endpoint[], witness: Member): void {
    const { nowMs, emit } = this.#room
    const present = [...this.connected(), ...this.reconnecting()]
    const sessions = new Set(present.map(({ session }) => toMapKey(session)))

    for (const endpoint of endpoints) {
      const isMissing = !sessions.has(toMapKey(endpoint.session))
      if (isMissing && this.#awaited.add(endpoint, witness, nowMs)) {
        emit({ kind: 'checkBan', peer: endpoint.peer })
      }
    }
  }

  // ---- appending --------------------------------------------------------------------------------

  /** Adds a frame to its sender's tail, and returns it as the others receive it. */
  append(from: Member, mark: Mark, payload: Uint8Array): Uint8Array {
    const { nowMs } = this.#room

    // More than 1,000 frames a second drive the room's time ahead of the clock. At the limit, they
    // share a time instead, because a restarted room would not believe a position beyond it.
    const isAtLimit = this.#timeMs - nowMs >= TIME_LEAD_MAX_MS
    const atMs = isAtLimit ? this.#timeMs : this.#issueTime()
    const logged = { atMs, frame: encode({ kind: 'logged', atMs, address: from.address, payload }) }

    from.latestMs = atMs
    raiseMark(from, mark)
    from.tail.push(logged)
    from.tail.trim(TAIL_BYTES_MAX, nowMs)

    this.#tailBytes += loggedBytes(logged)
    if (this.#tailBytes > ROOM_TAILS_BYTES_MAX) {
      this.#trimTails()
    }

    return logged.frame
  }

  /**
   * Brings the tails well below the room's limit. The peers that occupy the most lose their oldest
   * frames first, so a flood evicts only itself.
   */
  #trimTails(): void {
    const { nowMs } = this.#room
    const byPeer = Map.groupBy(this.#everyone(), ({ peer }) => toMapKey(peer))
    const peers = [...byPeer.values()].map((members) => members.map(({ tail }) => tail))

    for (const tail of peers.flat()) {
      tail.trim(TAIL_BYTES_MAX, nowMs)
    }

    for (;;) {
      const sizes = peers.map((tails) => tails.reduce((sum, { bytes }) => sum + bytes, 0))
      this.#tailBytes = sizes.reduce((sum, size) => sum + size, 0)
      if (this.#tailBytes <= ROOM_TAILS_BYTES_MAX * TRIM_FACTOR) {
        return
      }

      const sizeMax = sizes.reduce((largest, size) => Math.max(largest, size)) * TRIM_FACTOR
      for (const [index, size] of sizes.entries()) {
        for (const tail of size > sizeMax ? (peers[index] ?? []) : []) {
          tail.trim((tail.bytes * sizeMax) / size, nowMs)
        }
      }
    }
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Removes a member's socket. The member leaves at once if it wanted to or was revoked. Otherwise
   * it keeps its place for what remains of its grace period.
   */
  disconnect(member: Member, reason: RemovalReason, notice: RemovalNotice = {}): void {
    const { directory, nowMs, emit } = this.#room
    if (!isConnected(member)) {
      return
    }

    // An object that wakes cannot see the sockets whose close events are still queued. So we may
    // not know this member yet, and may have given its session or its slot to a newcomer.
    const isSuperseded = this.#presentOf(member.peer).some(isNewerMembership(member))
    const slot = addressSlot(member.address)
    const hasLostSlot =
      directory.at(member.address) !== member ||
      [...this.#absent].some(({ address }) => addressSlot(address) === slot)
    this.advanceTo(member.latestMs)

    member.untilMs = Math.floor(this.#lostAtMs(member, reason) + RECONNECT_GRACE_MS)
    member.isLeaseExpired = notice.code === 'lease-ended'
    member.ipHash = directory.getIpHash(member)
    member.accessFrame = directory.getAccessFrame(member)
    emit({ kind: 'remove', member, reason, ...notice })

    if (isSuperseded) {
      member.state = 'closed'
    } else if (reason === 'closed' || reason === 'revoked') {
      this.#leave(member, reason)
    } else if (member.untilMs <= nowMs || hasLostSlot) {
      this.#leave(member, 'timeout')
    } else {
      this.#setState(member, 'reconnecting')
      this.#store(member)
      this.#announce(member)
    }
  }

  /**
   * Returns when the member's grace period begins. For one that has gone silent, that is the time
   * at which its first missing ping would have timed out.
   */
  #lostAtMs(member: Member, reason: RemovalReason): number {
    const { directory, config, nowMs } = this.#room
    if (reason !== 'vanished') {
      return nowMs
    }

    const nextPingAtMs = lastActivityMs(directory, member) + keepAliveIntervalMs(config)
    return Math.min(nowMs, nextPingAtMs + PONG_TIMEOUT_MS)
  }

  #leave(member: Member, state: LeftState, leftAtMs = this.#room.nowMs): void {
    this.#setState(member, state)
    member.untilMs = leftAtMs + LOG_RETENTION_MS
    this.#announce({ ...member, metadata: NO_BYTES })

    // The record is for the other members, and after a timeout also for the member itself.
    const hasReader =
      state === 'timeout' ||
      this.connected().length > 0 ||
      this.reconnecting().length > 0 ||
      this.#awaited.missing().length > 0
    if (!hasReader || member.untilMs <= this.#room.nowMs) {
      return this.#forget(member)
    }

    // A peer that keeps coming and going evicts its own records.
    const left = [...this.#absent].filter((other) => other !== member && hasLeft(other))
    if (left.length >= LEFT_MEMBERS_MAX) {
      const own = left.filter(({ peer }) => equalBytes(peer, member.peer))
      const evicted = (own.length >= CONNECTIONS_OF_PEER_MAX ? own[0] : left[0]) as Member
      this.#evictedUpToMs = Math.max(this.#evictedUpToMs, evicted.changedAtMs)
      this.#forget(evicted)
    }

    this.#store(member)
  }

  #announce(member: RosterMember): void {
    const frame = encode({ kind: 'member', member, hello: NO_BYTES })
    this.#room.emit({ kind: 'sendAll', except: undefined, frame, lossy: false })
  }

  /** Disconnects the members that have been silent for the presence timeout, or during a probe. */
  sweep(except: Endpoint): void {
    const { directory, config, nowMs } = this.#room
    this.#expire()

    for (const member of this.connected()) {
      const hasTimedOut = nowMs - lastActivityMs(directory, member) > config.presenceTimeoutMs
      const hasFailedProbe = nowMs >= member.probeEndsAtMs && hasOpenProbe(directory, member)
      if ((hasTimedOut || hasFailedProbe) && !isSameEndpoint(member, except)) {
        this.disconnect(member, 'vanished', { code: 'vanished' })
      }
    }
  }

  /** Ends the grace periods that are over, and forgets the members that left long enough ago. */
  #expire(): void {
    const { nowMs } = this.#room
    this.#awaited.expire(nowMs)

    for (const member of [...this.#absent].filter(({ untilMs }) => untilMs <= nowMs)) {
      if (hasLeft(member)) {
        this.#forget(member)
      } else {
        this.#leave(member, member.isLeaseExpired ? 'revoked' : 'timeout', member.untilMs)
      }
    }
  }

  // ---- bans -------------------------------------------------------------------------------------

  /**
   * Tells the members that a peer's endpoints without a socket have lost access, because those may
   * still hold keys. With `session`, only that endpoint has.
   */
  revoke(peer: Uint8Array, session?: Uint8Array): void {
    const isAffected = (endpoint: Endpoint) =>
      equalBytes(endpoint.peer, peer) && (!session || equalBytes(endpoint.session, session))

    const members = [...this.#absent].filter(isAffected)
    for (const member of members.filter(({ state }) => state !== 'revoked')) {
      this.#leave(member, 'revoked')
    }

    for (const awaited of this.#awaited.missing().filter(isAffected)) {
      if (awaited.revoked || members.some((member) => isSameEndpoint(member, awaited))) {
        continue
      }

      awaited.revoked = {
        address: 0,
        peer: awaited.peer,
        session: awaited.session,
        state: 'revoked',
        sinceMs: 0,
        changedAtMs: this.#issueTime(),
        mark: NO_MARK,
        credentials: NO_BYTES,
        metadata: NO_BYTES,
      }
      this.#announce(awaited.revoked)
    }
  }

  revokeWhere(isBanned: (peer: Uint8Array, accessFrame: Uint8Array) => boolean): void {
    const awaited = this.#awaited.missing().map(({ peer }) => ({ peer, accessFrame: NO_BYTES }))

    for (const { peer, accessFrame } of [...this.#absent, ...awaited]) {
      if (isBanned(peer, accessFrame)) {
        this.revoke(peer)
      }
    }
  }

  // ---- storage ----------------------------------------------------------------------------------

  #store(member: Member): void {
    this.#absent.delete(member)
    this.#absent.add(member)
    member.evictedUpToMs = this.#evictedUpToMs

    const isWhole = this.#absent.size <= WHOLE_TAIL_ROWS_MAX
    const record = packMember(member, isWhole ? TAIL_BYTES_MAX : SAVED_TAIL_BYTES_MAX)
    this.#room.emit({ kind: 'putRow', member, record })
    this.#setAlarm()
  }

  #forget(member: Member): void {
    if (this.#absent.delete(member)) {
      this.#room.emit({ kind: 'deleteRow', address: member.address })
    }
  }

  #setAlarm(): void {
    if (!this.#isAlarmSet) {
      this.#isAlarmSet = true
      this.#room.emit({ kind: 'setAlarm', atMs: this.#room.nowMs + ROW_LIFETIME_MS })
    }
  }

  onAlarm(): void {
    this.#isAlarmSet = false
    this.#expire()

    if (this.#absent.size > 0) {
      this.#setAlarm()
    }
  }
}

export function isConnected({ state }: Member): boolean {
  return state === 'connected'
}

function hasLeft({ state }: Member): boolean {
  return state !== 'connected' && state !== 'reconnecting'
}

function isNewerMembership(earlier: Member): (member: Member) => boolean {
  return (member) => member !== earlier && isSameEndpoint(member, earlier)
}

function byChange(one: Member, other: Member): number {
  return one.changedAtMs - other.changedAtMs
}

function raiseMark(member: Member, mark: Mark): void {
  if (mark.number > member.mark.number) {
    member.mark = mark
  }
}

/** Replaces the member's metadata, except for the origin that the edge has put in front of it. */
export function setMetadata(member: Member, metadata: Uint8Array, originBytes: number): void {
  member.metadata = concat([member.metadata.subarray(0, originBytes), metadata])
}

export function lastActivityMs(directory: MemberDirectory, member: Member): number {
  return Math.max(directory.lastPingMs(member), member.activeAtMs)
}

/** True if the member has sent neither a message nor a ping since it was probed. */
export function hasOpenProbe(directory: MemberDirectory, member: Member): boolean {
  return member.probedAtMs > 0 && lastActivityMs(directory, member) < member.probedAtMs
}

/** At most a third of the presence timeout, so that a member can lose two pings. */
function keepAliveIntervalMs({ presenceTimeoutMs }: RoomConfig): number {
  return Math.min(KEEP_ALIVE_MS, Math.floor(presenceTimeoutMs / 3))
}

/** Splits the roster into frames. The last one is marked, even if it is empty. */
function rosterFrames(members: readonly RosterMember[]): Uint8Array[] {
  const frames: Uint8Array[] = []
  let part: RosterMember[] = []
  let bytes = 0

  for (const member of members) {
    const memberBytes = LISTING_FIXED_BYTES + member.credentials.length + member.metadata.length
    if (bytes + memberBytes > ROSTER_FRAME_BYTES) {
      frames.push(encode({ kind: 'roster', last: false, members: part }))
      part = []
      bytes = 0
    }

    part.push(member)
    bytes += memberBytes
  }

  frames.push(encode({ kind: 'roster', last: true, members: part }))
  return frames
}
