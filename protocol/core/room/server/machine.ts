// Decides what happens in a signaling room: who joins, who leaves, and where each message goes.
//
// Invariants
// 1. A member is one connection of a peer, identified by its peer id and session. A new socket with
//    the same session replaces the old one.
// 2. An address belongs to one session for as long as that session is a member. Frames to any other
//    address are undeliverable.
// 3. Every other member learns of a join exactly once, from `roster` or `joined`, and of a leave
//    exactly once, from `left`.
// 4. Every message is charged to its sender, even a malformed one. A frame gets at most one error
//    reply.
//
// The host stores the members, in socket attachments at the edge and in memory in the simulator.
// The machine loads only the members that it needs, so relaying a frame loads just two members,
// even in a room of 1,000.

import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { take } from '../../base/token-bucket.ts'
import { NO_BYTES } from '../../base/units.ts'
import { PEER_ID_BYTES } from '../../identity/peer-id.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { MESSAGE_BYTES_MAX, tryFramesOf } from '../../wire/batch.ts'
import {
  ADDRESS_AT,
  FRAME,
  type LeftReason,
  PAYLOAD_AT,
  type RefusalCode,
  SERVICE_FEATURE,
  SESSION_BYTES,
  type UndeliverableReason,
  WIRE_VERSION,
} from '../../wire/frame-registry.ts'
import {
  encode,
  type JoinFrame,
  type RosterMember,
  tryDecode,
  type WelcomeFrame,
} from '../../wire/frames.ts'
import { addressOf } from '../../wire/member-address.ts'
import { type Departures, newestDepartures, withDeparture } from '../departures.ts'
import { ORIGIN_BYTES, ownEntry } from '../origin.ts'
import type { RoomConfig } from './config.ts'
import {
  CONNECTIONS_OF_PEER_MAX,
  HELLO_BYTES_MAX,
  KEEP_ALIVE_MS,
  METADATA_BYTES_MAX,
  REFUSALS_BURST,
  REFUSALS_PER_SECOND,
  TOKEN_COST,
  UNREAD_BYTES_MAX,
} from './limits.ts'
import { type Member, newMember, setMetadata } from './member.ts'

/**
 * Maximum size of a roster frame. It is half the maximum message size, so that two frames fit into
 * one batch. The last frame is marked, even if it is empty.
 */
const ROSTER_FRAME_BYTES = 32_000
const MEMBER_FIXED_BYTES = 4 + PEER_ID_BYTES + SESSION_BYTES + 2

function rosterFrames(members: Iterable<RosterMember>): Uint8Array[] {
  const frames: Uint8Array[] = []
  let part: RosterMember[] = []
  let bytes = 0
  for (const member of members) {
    const more = MEMBER_FIXED_BYTES + member.metadata.length
    if (bytes + more > ROSTER_FRAME_BYTES) {
      frames.push(encode({ kind: 'roster', last: false, members: part }))
      part = []
      bytes = 0
    }
    part.push(member)
    bytes += more
  }
  frames.push(encode({ kind: 'roster', last: true, members: part }))
  return frames
}

/** The members of the room. Only the host adds and removes them, when it performs effects. */
export interface Members {
  readonly count: number
  at(address: number): Member | undefined
  /** The peer's connections: one for each of its tabs and devices. */
  ofPeer(peer: Uint8Array): readonly Member[]
  slotTaken(slot: number): boolean
  all(): Iterable<Member>
  /** When the member last pinged. Joining counts as a ping. */
  lastPingMs(member: Member): number
  /** Bytes sent to the member that it has not yet reported as read. */
  unreadBytes(member: Member): number
}

export type RoomInput =
  /** A socket requests to join. The Worker has already verified its pass. */
  | { readonly kind: 'join'; readonly join: JoinFrame }
  /** A member sent a binary message. The machine may write into `bytes`. */
  | { readonly kind: 'message'; readonly from: Member; readonly bytes: Uint8Array }
  /** A member sent a text message, which the protocol does not allow. */
  | { readonly kind: 'text'; readonly from: Member; readonly length: number }
  /**
   * A member's socket closed. `clean` is false if the connection broke, or if the client is
   * reconnecting.
   */
  | { readonly kind: 'disconnect'; readonly member: Member; readonly clean: boolean }
  /** A member has more than `UNREAD_BYTES_CEILING` unread bytes. */
  | { readonly kind: 'slowReader'; readonly member: Member }
  /**
   * A feature has closed the member's connection. The member may return after `retryAfterMs`, or
   * never if that is 0.
   */
  | {
      readonly kind: 'close'
      readonly member: Member
      readonly code: RefusalCode
      readonly retryAfterMs: number
    }

export type RoomEffect =
  /**
   * Make the joining socket the member's connection. If the member already has a socket, close the
   * old one.
   */
  | { readonly kind: 'accept'; readonly member: Member }
  /** Send the joining socket a refusal, then close it. */
  | { readonly kind: 'refuseJoin'; readonly code: RefusalCode }
  | { readonly kind: 'send'; readonly to: Member; readonly frame: Uint8Array }
  /**
   * Send the frame to all other members. If `lossy` is set, skip those that have too many unread
   * bytes.
   */
  | {
      readonly kind: 'sendAll'
      readonly except: Member
      readonly frame: Uint8Array
      readonly lossy: boolean
    }
  /** Remove the member. With a `code`, send it a refusal and close its socket. */
  | ({
      readonly kind: 'remove'
      readonly member: Member
      readonly reason: LeftReason
    } & RemovalNotice)
  | { readonly kind: 'reduceUnread'; readonly member: Member; readonly bytes: number }
  /** Send the member a new pass. */
  | { readonly kind: 'renewPass'; readonly member: Member }
  /** Pass the message to the feature that it names (protocol/core/wire/feature-message.ts). */
  | { readonly kind: 'featureMessage'; readonly from: Member; readonly message: Uint8Array }
  | { readonly kind: 'save'; readonly member: Member }
  | { readonly kind: 'drop'; readonly reason: DropReason; readonly times?: number }

/** The refusal sent to a removed member before its socket closes. */
interface RemovalNotice {
  readonly code?: RefusalCode
  readonly retryAfterMs?: number
}

export class RoomMachine implements Machine<RoomInput, RoomEffect> {
  /**
   * A room has no timers. Instead, its members send sweeps that make it check for expired members
   * (README.md, presence).
   */
  readonly wakeAtMs = undefined
  readonly #members: Members
  readonly #config: RoomConfig
  readonly #originBytes: number
  /**
   * The members that the current input has removed. The host still lists them until it has
   * performed the effects.
   */
  readonly #removed = new Set<Member>()
  /**
   * The record of recent departures. It is loaded at the first join or leave after the object
   * wakes.
   */
  #departures: Departures | undefined
  #nowMs = 0
  #effects: RoomEffect[] = []

  /** In a group, the metadata of each join begins with the member's origin (../origin.ts). */
  constructor(members: Members, config: RoomConfig, isGroup = false) {
    this.#originBytes = isGroup ? ORIGIN_BYTES : 0
    this.#members = members
    this.#config = config
  }

  receive(input: RoomInput, nowMs: number): readonly RoomEffect[] {
    this.#effects = []
    this.#removed.clear()
    this.#nowMs = nowMs
    switch (input.kind) {
      case 'join':
        this.#join(input.join, nowMs)
        break
      case 'message':
        this.#receiveMessage(input.from, input.bytes, nowMs)
        break
      case 'text':
        if (this.#charge(input.from, TOKEN_COST.message, input.length, 0, nowMs))
          this.#refuseFrame(input.from, 'malformed', 0)
        break
      case 'disconnect':
        this.#remove(input.member, input.clean ? 'closed' : 'lost')
        break
      case 'slowReader':
        this.#remove(input.member, 'expelled', { code: 'slow-reader' })
        break
      case 'close': {
        // A lease also ends when a renewal fails temporarily. The member therefore counts as
        // `lost`, and the others wait for it to reconnect. A member whose renewal is refused closes
        // its own socket.
        const { member, code, retryAfterMs } = input
        this.#remove(member, code === 'lease-ended' ? 'lost' : 'revoked', { code, retryAfterMs })
        break
      }
    }
    return this.#effects
  }

  // ---- joining and leaving ----------------------------------------------------------------------

  #join(join: JoinFrame, nowMs: number): void {
    if (join.version !== WIRE_VERSION)
      return this.#emit({ kind: 'refuseJoin', code: 'version-mismatch' })
    if (join.metadata.length > METADATA_BYTES_MAX || join.hello.length > HELLO_BYTES_MAX)
      return this.#emit({ kind: 'refuseJoin', code: 'too-large' })
    const ofPeer = this.#members.ofPeer(join.peer)
    const known = ofPeer.find(({ session }) => equalBytes(session, join.session))
    if (known !== undefined) return this.#resume(known, join, nowMs)
    this.#removeExpired(nowMs, undefined)
    const others = this.#members.count - this.#removed.size
    const isFull = others >= this.#config.peersMax
    if (
      isFull ||
      ofPeer.filter((member) => !this.#removed.has(member)).length >= CONNECTIONS_OF_PEER_MAX
    )
      return this.#emit({ kind: 'refuseJoin', code: 'room-full' })
    const address = addressOf(this.#freeSlot(), join.session)
    // Copy the fields, because views would keep the whole join in memory, including its hello.
    const [peer, session, metadata] = [
      join.peer.slice(),
      join.session.slice(),
      join.metadata.slice(),
    ]
    const member = newMember({ address, peer, session, metadata }, this.#recentDepartures(), nowMs)
    const hello = others < SMALL_ROOM_PEERS_MAX ? join.hello : NO_BYTES
    this.#emit({ kind: 'accept', member })
    this.#welcome(member, { resumed: false, greeted: hello.length > 0 })
    const frame = encode({ kind: 'joined', member, hello })
    this.#emit({ kind: 'sendAll', except: member, frame, lossy: false })
  }

  /**
   * Moves a member to a new socket. In a small room, the other members are notified only if the
   * member's metadata has changed.
   */
  #resume(member: Member, join: JoinFrame, nowMs: number): void {
    this.#removeExpired(nowMs, member)
    const metadataChanged = setMetadata(
      member,
      join.metadata.subarray(this.#originBytes),
      this.#originBytes,
    )
    // The new socket has not pinged yet, and the old join time would make the member expire.
    member.joinedAtMs = nowMs
    this.#emit({ kind: 'accept', member })
    this.#welcome(member, { resumed: true, greeted: false })
    if (this.#members.count - this.#removed.size > SMALL_ROOM_PEERS_MAX) {
      // Broadcasts may have been lost on the old socket. Announcing the member again triggers the
      // repair of those broadcasts.
      const frame = encode({ kind: 'joined', member, hello: NO_BYTES })
      this.#emit({ kind: 'sendAll', except: member, frame, lossy: false })
    } else if (metadataChanged) this.#announceMetadata(member)
  }

  /** Sends a joining member the room's limits and the list of other members. */
  #welcome(member: Member, how: Pick<WelcomeFrame, 'resumed' | 'greeted'>): void {
    const { peersMax, presenceTimeoutMs, tokens, bytes } = this.#config
    const welcome = encode({
      kind: 'welcome',
      version: WIRE_VERSION,
      ...how,
      ...this.#recentDepartures(),
      address: member.address,
      keepAliveMs: Math.min(KEEP_ALIVE_MS, Math.floor(presenceTimeoutMs / 3)),
      presenceTimeoutMs,
      peersMax,
      tokensPerSecond: tokens.perSecond,
      tokensBurst: tokens.burst,
      bytesPerSecond: bytes.perSecond,
      bytesBurst: bytes.burst,
    })
    this.#emit({ kind: 'send', to: member, frame: welcome })
    for (const frame of rosterFrames(this.#rosterFor(member)))
      this.#emit({ kind: 'send', to: member, frame })
  }

  *#rosterFor(member: Member): Iterable<RosterMember> {
    if (this.#originBytes > 0) yield ownEntry(member)
    for (const other of this.#members.all()) {
      if (other.address !== member.address && !this.#removed.has(other)) yield other
    }
  }

  /**
   * Returns the lowest free slot. One always exists, because `peersMax` is below the number of
   * slots. Slots of members removed by this input count as taken: frames to them may still be in
   * flight.
   */
  #freeSlot(): number {
    let slot = 0
    while (this.#members.slotTaken(slot)) slot++
    return slot
  }

  #remove(member: Member, reason: LeftReason, notice: RemovalNotice = {}): void {
    this.#departures = withDeparture(this.#recentDepartures(member), member.session)
    this.#removed.add(member)
    this.#emit({ kind: 'remove', member, reason, ...notice })
    const frame = encode({ kind: 'left', address: member.address, reason })
    this.#emit({ kind: 'sendAll', except: member, frame, lossy: false })
    for (const other of this.#members.all()) {
      if (this.#removed.has(other)) continue
      return this.#emit({ kind: 'save', member: Object.assign(other, this.#departures) })
    }
  }

  /**
   * Takes the leaving member explicitly, because the host may no longer list a member whose closing
   * socket woke the object.
   */
  #recentDepartures(...leaving: Member[]): Departures {
    this.#departures ??= newestDepartures([...leaving, ...this.#members.all()], this.#nowMs)
    return this.#departures
  }

  /**
   * Removes every member whose last ping or message is older than the presence timeout. The member
   * given as `except` is never removed.
   */
  #removeExpired(nowMs: number, except: Member | undefined): void {
    for (const member of this.#members.all()) {
      if (member === except || this.#removed.has(member)) continue
      const receivedAtMs = Math.max(this.#members.lastPingMs(member), member.activeAtMs)
      if (nowMs - receivedAtMs <= this.#config.presenceTimeoutMs) continue
      this.#remove(member, 'vanished', { code: 'vanished' })
    }
  }

  // ---- messages from members --------------------------------------------------------------------

  #receiveMessage(from: Member, bytes: Uint8Array, nowMs: number): void {
    const type = bytes[0] ?? 0
    if (bytes.length > MESSAGE_BYTES_MAX) {
      if (this.#charge(from, TOKEN_COST.message, bytes.length, type, nowMs))
        this.#refuseFrame(from, 'too-large', type)
      return
    }
    // Fast path: most messages are a single relayed frame.
    if (type === FRAME.relay || type === FRAME.signal) {
      if (this.#charge(from, TOKEN_COST.message, bytes.length, type, nowMs))
        this.#relay(from, bytes)
      return
    }
    const frames = tryFramesOf(bytes)
    const cost = frames === undefined ? TOKEN_COST.message : this.#costOf(frames)
    if (!this.#charge(from, cost, bytes.length, type, nowMs)) return
    if (frames === undefined) return this.#refuseFrame(from, 'malformed', type)
    for (const frame of frames) this.#receiveFrame(from, frame, nowMs)
  }

  #receiveFrame(from: Member, bytes: Uint8Array, nowMs: number): void {
    const type = bytes[0] as number
    switch (type) {
      case FRAME.relay:
      case FRAME.signal:
        return this.#relay(from, bytes)
      case FRAME.broadcast:
        return this.#broadcast(from, bytes)
      case SERVICE_FEATURE:
        return this.#emit({ kind: 'featureMessage', from, message: bytes })
    }
    const frame = tryDecode(bytes)
    switch (frame?.kind) {
      case undefined:
        return this.#refuseFrame(from, 'malformed', type)
      case 'drained':
        return this.#emit({ kind: 'reduceUnread', member: from, bytes: frame.bytes })
      case 'metadata':
        if (frame.metadata.length > METADATA_BYTES_MAX)
          return this.#refuseFrame(from, 'too-large', type)
        setMetadata(from, frame.metadata, this.#originBytes)
        this.#emit({ kind: 'save', member: from })
        return this.#announceMetadata(from)
      case 'passWanted':
        return this.#emit({ kind: 'renewPass', member: from })
      case 'sweep':
        this.#emit({ kind: 'send', to: from, frame: encode(frame) })
        return this.#removeExpired(nowMs, from)
      default:
        return this.#refuseFrame(from, 'unexpected', type)
    }
  }

  /** Forwards a frame to one member. Hot path: replaces the address in place and copies nothing. */
  #relay(from: Member, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) return this.#refuseFrame(from, 'malformed', bytes[0] as number)
    const address = readAddress(bytes)
    const to = this.#members.at(address)
    if (to === undefined || this.#removed.has(to)) return this.#undeliverable(from, address, 'gone')
    if (this.#members.unreadBytes(to) + bytes.length > UNREAD_BYTES_MAX)
      return this.#undeliverable(from, address, 'slow')
    writeAddress(bytes, from.address)
    this.#emit({ kind: 'send', to, frame: bytes })
  }

  #broadcast(from: Member, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) return this.#refuseFrame(from, 'malformed', FRAME.broadcast)
    const token = readAddress(bytes)
    writeAddress(bytes, from.address)
    this.#emit({ kind: 'sendAll', except: from, frame: bytes, lossy: true })
    if (token === 0) return
    this.#emit({ kind: 'send', to: from, frame: encode({ kind: 'accepted', token }) })
    // Notify the sender of the slow readers that the host may skip. The threshold includes a margin
    // for the other frames in this message, which have not been counted as unread yet.
    for (const member of this.#members.all()) {
      if (
        member === from ||
        this.#members.unreadBytes(member) <= UNREAD_BYTES_MAX - 2 * MESSAGE_BYTES_MAX
      )
        continue
      const frame = encode({ kind: 'undeliverable', address: member.address, reason: 'slow' })
      this.#emit({ kind: 'send', to: from, frame })
    }
  }

  #announceMetadata(member: Member): void {
    const frame = encode({ kind: 'metadata', address: member.address, metadata: member.metadata })
    this.#emit({ kind: 'sendAll', except: member, frame, lossy: false })
  }

  #undeliverable(from: Member, address: number, reason: UndeliverableReason): void {
    this.#emit({ kind: 'drop', reason: reason === 'gone' ? 'no-such-member' : 'slow-receiver' })
    this.#emit({
      kind: 'send',
      to: from,
      frame: encode({ kind: 'undeliverable', address, reason }),
    })
  }

  // ---- rate limits and refusals -----------------------------------------------------------------

  #costOf(frames: readonly Uint8Array[]): number {
    let cost = TOKEN_COST.message + TOKEN_COST.batchedFrame * (frames.length - 1)
    for (const frame of frames) {
      const type = frame[0]
      if (type === FRAME.broadcast || type === FRAME.metadata || type === FRAME.sweep)
        cost += TOKEN_COST.delivery * this.#members.count
      if (type === FRAME.passWanted) cost += TOKEN_COST.pass
    }
    return cost
  }

  /** Charges a message to its sender. Returns false if the sender is over a rate limit. */
  #charge(from: Member, cost: number, length: number, type: number, nowMs: number): boolean {
    const tokens = take(from.tokensPaidUntilMs, this.#config.tokens, cost, nowMs)
    const bytes = take(from.bytesPaidUntilMs, this.#config.bytes, length, nowMs)
    this.#emit({ kind: 'save', member: from })
    if (tokens.ok && bytes.ok) {
      from.activeAtMs = nowMs
      from.tokensPaidUntilMs = tokens.paidUntilMs
      from.bytesPaidUntilMs = bytes.paidUntilMs
      return true
    }
    const retryAfterMs = Math.max(
      tokens.ok ? 0 : tokens.retryAfterMs,
      bytes.ok ? 0 : bytes.retryAfterMs,
    )
    this.#rateLimit(from, type, retryAfterMs, nowMs)
    return false
  }

  /**
   * Sends one refusal that says how long to wait, and removes the sender if it keeps exceeding the
   * limit.
   */
  #rateLimit(from: Member, refusedType: number, retryAfterMs: number, nowMs: number): void {
    this.#emit({ kind: 'drop', reason: 'rate-limited' })
    const refusals = take(from.refusalsPaidUntilMs, REFUSALS, 1, nowMs)
    if (!refusals.ok) return this.#remove(from, 'expelled', { code: 'flooding' })
    from.refusalsPaidUntilMs = refusals.paidUntilMs
    if (nowMs < from.refusedUntilMs) return
    from.refusedUntilMs = nowMs + retryAfterMs
    const frame = encode({ kind: 'refusal', code: 'rate-limited', refusedType, retryAfterMs })
    this.#emit({ kind: 'send', to: from, frame })
  }

  #refuseFrame(
    from: Member,
    code: 'malformed' | 'unexpected' | 'too-large',
    refusedType: number,
  ): void {
    this.#emit({ kind: 'drop', reason: code })
    const frame = encode({ kind: 'refusal', code, refusedType, retryAfterMs: 0 })
    this.#emit({ kind: 'send', to: from, frame })
  }

  #emit(effect: RoomEffect): void {
    this.#effects.push(effect)
  }
}

const REFUSALS = { perSecond: REFUSALS_PER_SECOND, burst: REFUSALS_BURST }

function readAddress(frame: Uint8Array): number {
  const high = ((frame[ADDRESS_AT] as number) << 8) | (frame[ADDRESS_AT + 1] as number)
  return (
    ((high << 16) |
      ((frame[ADDRESS_AT + 2] as number) << 8) |
      (frame[ADDRESS_AT + 3] as number)) >>>
    0
  )
}

function writeAddress(frame: Uint8Array, address: number): void {
  frame[ADDRESS_AT] = address >>> 24
  frame[ADDRESS_AT + 1] = address >>> 16
  frame[ADDRESS_AT + 2] = address >>> 8
  frame[ADDRESS_AT + 3] = address
}
