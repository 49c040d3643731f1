// The sending half of message delivery in a room (README.md). It numbers our reliable messages,
// chooses between a copy on each link and a single broadcast frame, decides when a room-wide send
// has succeeded, and resends messages that members have missed.
//
// Invariants
// 1. A room-wide send is settled at most once. It succeeds only if the edge or a member has
//    confirmed it, or if we are the only member of the room.
// 2. A status never reports a message as lost while that message is still in the link's queue or on
//    its way to the edge.
// 3. A repair never gives a message to a member that joined after it was sent, or to the same
//    member twice. A frame that the edge has not confirmed is repeated to the whole room, however.
// 4. A slow member never delays messages to other members.

import { BoundedMap } from '../../base/bounded-map.ts'
import { type Machine, type Random, randomU32 } from '../../base/machine-interface.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'
import { Queue } from '../../base/queue.ts'
import { MIB } from '../../base/units.ts'
import { BROADCAST_BYTES_MAX } from '../../group-encryption/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import {
  ALIAS_BYTES_MAX,
  POSITION_BYTES_MAX,
  type Status,
  type StreamStatus,
  withPosition,
} from './messages.ts'

/**
 * Maximum number of room-wide sends that are waiting for the edge's confirmation. Further sends
 * fail with `queue-full`.
 */
export const UNCONFIRMED_MAX = 256
/**
 * How long frames are retained for repairs. This covers the time to notice a dead socket, plus the
 * grace periods that follow. The oldest frames are dropped earlier if there are too many.
 */
const RETAINED_MS = 90_000
const RETAINED_MAX = 4_096
const RETAINED_BYTES_MAX = 4 * MIB
/**
 * Maximum number of former members that are tracked, so that they can be notified of missed
 * messages if they return.
 */
export const FORMER_MEMBERS_MAX = 1_000

/** For each member and stream, the number of the first message that is meant for that member. */
export type FirstNumbers = ReadonlyMap<string, readonly number[]>

interface Send {
  /** Identifies the call. Tokens count up from 1, and fit into 32 bits. */
  readonly token: number
  /** The index of the message's priority in `PRIORITIES`. */
  readonly stream: number
  readonly data: Uint8Array
}

/**
 * A message in the queue of one member's link. The host passes it back together with its outcome.
 */
export interface LinkMessage {
  readonly member: string
  readonly token: number
  readonly stream: number
  readonly isRoomWide: boolean
  /** The number of the last room-wide message sent before this message. */
  readonly after: number
  /** A sequence number across all link messages of this outbox. */
  readonly serial: number
}

/**
 * `absent` means that the member responded that it does not share the room with us, and `failed`
 * that it did not respond at all.
 */
export type LinkOutcome = 'delivered' | 'absent' | 'rejected' | 'failed'

export type OutboxInput =
  | ({ readonly kind: 'sendAll' } & Send)
  | ({ readonly kind: 'sendTo'; readonly member: string } & Send)
  /** The caller has stopped waiting for the result. The message may still arrive. */
  | { readonly kind: 'cancel'; readonly token: number }
  | { readonly kind: 'added'; readonly member: string }
  | { readonly kind: 'removed'; readonly member: string; readonly hasLeft: boolean }
  /**
   * True while the member can be reached only over its direct link, so that frames through the edge
   * do not reach it.
   */
  | { readonly kind: 'linkOnly'; readonly member: string; readonly isLinkOnly: boolean }
  | { readonly kind: 'online'; readonly isOnline: boolean }
  | { readonly kind: 'linkSettled'; readonly message: LinkMessage; readonly outcome: LinkOutcome }
  | { readonly kind: 'statusSettled'; readonly member: string; readonly isDelivered: boolean }
  | { readonly kind: 'requested'; readonly member: string; readonly next: readonly number[] }
  | { readonly kind: 'accepted'; readonly token: number }
  | { readonly kind: 'skipped'; readonly member: string }
  | { readonly kind: 'throttled' }
  | { readonly kind: 'wake' }

/**
 * A send succeeds when a `member` or the `edge` has received the message, or when the room is
 * `empty`. `unreachable` means that nobody received it.
 */
export type SendOutcome = 'member' | 'edge' | 'empty' | 'unreachable' | 'queue-full'

export type OutboxEffect =
  | { readonly kind: 'sendByLink'; readonly message: LinkMessage; readonly bytes: Uint8Array }
  | { readonly kind: 'sendFrame'; readonly token: number; readonly bytes: Uint8Array }
  | { readonly kind: 'sendStatus'; readonly member: string; readonly status: Status }
  | { readonly kind: 'settled'; readonly token: number; readonly outcome: SendOutcome }

/** The delivery state of one member for one priority. */
interface MemberStream {
  first: number
  /** Messages with a lower number are not resent to this member. */
  repairFrom: number
  /** The link messages that have no outcome yet, oldest first. */
  readonly pending: Set<LinkMessage>
  /**
   * The serial number of the last message that was addressed only to this member. The field is
   * cleared once that message is known to have arrived.
   */
  blockedBy: number | undefined
  /**
   * The number of the newest room-wide message that the member may have missed, and that the link
   * will not retransmit.
   */
  uncertain: number
}

interface Member {
  readonly id: string
  readonly alias: number
  readonly streams: readonly MemberStream[]
  isLinkOnly: boolean
  hasLeft: boolean
  /**
   * True once the member has been sent its alias and the number of its first message in each
   * stream.
   */
  isIntroduced: boolean
  needsStatus: boolean
  statusesInFlight: number
}

interface RetainedFrame extends Send {
  readonly number: number
  readonly byLink: readonly number[]
  readonly untilMs: number
  isConfirmed: boolean
}

interface Unsettled {
  /**
   * The members whose link copies have no outcome yet. Undefined if a broadcast frame was sent,
   * because the edge's confirmation then settles the send.
   */
  readonly waitingFor: Set<string> | undefined
  readonly absent: Set<string>
}

export class RoomOutbox implements Machine<OutboxInput, OutboxEffect> {
  /** For each stream, the number of the last room-wide message. */
  readonly counts: number[]
  readonly #random: Random
  readonly #members = new Map<string, Member>()
  readonly #former = new BoundedMap<string, Member>(FORMER_MEMBERS_MAX)
  readonly #unsettled = new Map<number, Unsettled>()
  /**
   * The frames that the edge has not confirmed yet, oldest first. They stay here even after being
   * evicted from `#retained`.
   */
  readonly #unconfirmed = new Map<number, RetainedFrame>()
  /** Sends that are deferred because we were disconnected and had no known members to send to. */
  #unsent: Send[] = []
  readonly #retained = new Queue<RetainedFrame>()
  #retainedBytes = 0
  #serial = 0
  #isOnline = false
  #effects: OutboxEffect[] = []

  /**
   * If we were in this room before, `counts` must continue from there, because members remember our
   * numbers.
   */
  constructor(counts: readonly number[], random: Random, uninformed: FirstNumbers = new Map()) {
    this.counts = [...counts]
    this.#random = random
    for (const [id, firsts] of uninformed) {
      const member = this.#newMember(id)
      for (const [index, stream] of member.streams.entries())
        stream.first = firsts[index] ?? stream.first
      this.#former.set(id, member)
    }
  }

  /**
   * The members that may not yet know the number of their first message. If we rejoin the room, the
   * new outbox must notify these members, because a member that was disconnected may never notice
   * that we left.
   */
  get uninformed(): FirstNumbers {
    const members = [...this.#former.values(), ...this.#members.values()].filter(
      ({ id, hasLeft, needsStatus, statusesInFlight, isIntroduced, streams }) =>
        (this.#members.has(id) || !hasLeft) &&
        (needsStatus ||
          statusesInFlight > 0 ||
          (!isIntroduced && streams.some(({ first }, index) => first <= this.#countOf(index)))),
    )
    return new Map(
      members
        .slice(-FORMER_MEMBERS_MAX)
        .map(({ id, streams }) => [id, streams.map(({ first }) => first)]),
    )
  }

  get wakeAtMs(): number | undefined {
    return this.#retained.at(0)?.untilMs
  }

  receive(input: OutboxInput, nowMs: number): readonly OutboxEffect[] {
    this.#effects = []
    this.#receive(input, nowMs)
    this.#trim(nowMs)
    return this.#effects
  }

  #receive(input: OutboxInput, nowMs: number): void {
    switch (input.kind) {
      case 'sendAll':
        return this.#sendAll(input, nowMs)
      case 'cancel':
        this.#unsent = this.#unsent.filter(({ token }) => token !== input.token)
        return this.#forget(input.token)
      case 'added':
        return this.#add(input.member)
      case 'online':
        this.#isOnline = input.isOnline
        this.#resendFrames()
        for (const send of input.isOnline ? this.#unsent.splice(0) : []) this.#sendAll(send, nowMs)
        return
      case 'throttled':
        return this.#resendFrames()
      case 'accepted':
        return this.#accepted(input.token)
      case 'linkSettled':
        return this.#linkSettled(input.message, input.outcome)
      case 'statusSettled':
        return this.#statusSettled(input.member, input.isDelivered)
      case 'wake':
        return
    }
    const member = this.#members.get(input.member)
    if (member === undefined) {
      if (input.kind === 'sendTo')
        this.#effects.push({ kind: 'settled', token: input.token, outcome: 'unreachable' })
      return
    }
    switch (input.kind) {
      case 'sendTo':
        return this.#sendTo(member, input)
      case 'removed':
        return this.#remove(member, input.hasLeft)
      case 'linkOnly':
        member.isLinkOnly = input.isLinkOnly
        // Frames sent since the member lost its connection to the edge can reach it only through a
        // repair.
        return input.isLinkOnly ? this.#suspectLoss(member) : undefined
      case 'requested':
        return this.#sendStatus(member, input.next)
      case 'skipped':
        return this.#suspectLoss(member)
    }
  }

  // ---- members ----------------------------------------------------------------------------------

  #add(id: string): void {
    if (this.#members.has(id)) return
    const member = this.#former.get(id) ?? this.#newMember(id)
    this.#former.delete(id)
    this.#members.set(id, member)
    const mayHaveMissed = member.streams.some(({ first }, index) => first <= this.#countOf(index))
    for (const [index, stream] of member.streams.entries()) {
      stream.repairFrom = this.#countOf(index) + 1
      // A member that merely timed out keeps its first message number. The member may be unaware
      // that we removed it, and the old number lets it detect the messages that it missed.
      if (member.hasLeft) stream.first = stream.repairFrom
    }
    member.isLinkOnly = false
    member.isIntroduced = false
    if (mayHaveMissed) this.#sendStatus(member)
  }

  #newMember(id: string): Member {
    const streams = PRIORITIES.map((_, index) => {
      const first = this.#countOf(index) + 1
      return {
        first,
        repairFrom: first,
        pending: new Set<LinkMessage>(),
        blockedBy: undefined,
        uncertain: 0,
      }
    })
    const flags = { isLinkOnly: false, hasLeft: false, isIntroduced: false, needsStatus: false }
    return { id, alias: randomU32(this.#random), streams, ...flags, statusesInFlight: 0 }
  }

  #remove(member: Member, hasLeft: boolean): void {
    member.hasLeft = hasLeft
    this.#members.delete(member.id)
    this.#former.set(member.id, member)
    for (const { pending } of member.streams)
      for (const { token } of pending) this.#copyFailed(token, member.id)
  }

  // ---- sending ----------------------------------------------------------------------------------

  #sendTo(member: Member, send: Send): void {
    const after = this.#countOf(send.stream)
    // The message is ordered after all earlier room-wide messages. That includes those not meant
    // for this member, because their frames can still reach the member. The status shows the member
    // which of those messages it can skip.
    if (after > 0 && !member.isIntroduced) this.#sendStatus(member)
    this.#sendByLink(
      member,
      send,
      { isRoomWide: false, after },
      withPosition([send.stream, after], send.data),
    )
    streamOf(member, send.stream).blockedBy = this.#serial
  }

  #sendAll(send: Send, nowMs: number): void {
    const { token, stream, data } = send
    const members = [...this.#members.values()]
    const settle = (outcome: SendOutcome) =>
      void this.#effects.push({ kind: 'settled', token, outcome })
    if (this.#unconfirmed.size + this.#unsent.length >= UNCONFIRMED_MAX) return settle('queue-full')
    if (!this.#isOnline && (members.length === 0 || this.#unsent.length > 0))
      return void this.#unsent.push(send)
    // The message gets a number even in an empty room, so that a member that has timed out sees the
    // gap when it returns.
    const number = this.#countOf(stream) + 1
    this.counts[stream] = number
    if (members.length === 0) return settle('empty')
    const blocked = members.filter((member) => streamOf(member, stream).blockedBy !== undefined)
    const frameBytes = POSITION_BYTES_MAX + ALIAS_BYTES_MAX * blocked.length + data.length
    const isFrame = members.length >= SMALL_ROOM_PEERS_MAX && frameBytes <= BROADCAST_BYTES_MAX
    const copied = isFrame
      ? new Set([...blocked, ...members.filter(({ isLinkOnly }) => isLinkOnly)])
      : members
    const waitingFor = isFrame ? undefined : new Set(members.map(({ id }) => id))
    this.#unsettled.set(token, { waitingFor, absent: new Set() })
    const effectsBefore = this.#effects.length
    const bytes = withPosition([stream, number, []], data)
    for (const member of copied)
      this.#sendByLink(member, send, { isRoomWide: true, after: number - 1 }, bytes)
    // A status must count the copies as pending, but is sent before them.
    const copies = this.#effects.splice(effectsBefore)
    for (const member of members) {
      if (isFrame) streamOf(member, stream).uncertain = number
      if (!member.isIntroduced) this.#sendStatus(member)
    }
    this.#effects = this.#effects.concat(copies)
    if (!isFrame) return
    const byLink = blocked.map(({ alias }) => alias)
    const frame = {
      token,
      stream,
      data,
      number,
      byLink,
      untilMs: nowMs + RETAINED_MS,
      isConfirmed: false,
    }
    this.#unconfirmed.set(token, frame)
    this.#retained.push(frame)
    this.#retainedBytes += data.length
    this.#sendFrame(frame)
  }

  #sendByLink(
    member: Member,
    { token, stream }: Send,
    position: Pick<LinkMessage, 'isRoomWide' | 'after'>,
    bytes: Uint8Array,
  ): void {
    const message = { member: member.id, token, stream, ...position, serial: ++this.#serial }
    streamOf(member, stream).pending.add(message)
    this.#effects.push({ kind: 'sendByLink', message, bytes })
  }

  #sendFrame({ token, stream, number, byLink, data }: RetainedFrame): void {
    if (this.#isOnline)
      this.#effects.push({
        kind: 'sendFrame',
        token,
        bytes: withPosition([stream, number, byLink], data),
      })
  }

  #resendFrames(): void {
    const frames = [...new Set([...this.#unconfirmed.values(), ...this.#retained])].filter(
      ({ isConfirmed }) => !isConfirmed,
    )
    for (const frame of frames.sort((one, other) => one.token - other.token)) this.#sendFrame(frame)
  }

  #trim(nowMs: number): void {
    for (let oldest = this.#retained.at(0); oldest !== undefined; oldest = this.#retained.at(0)) {
      if (
        oldest.untilMs > nowMs &&
        this.#retained.length <= RETAINED_MAX &&
        this.#retainedBytes <= RETAINED_BYTES_MAX
      )
        return
      this.#retained.shift()
      this.#retainedBytes -= oldest.data.length
    }
  }

  // ---- outcomes ---------------------------------------------------------------------------------

  #accepted(token: number): void {
    for (let index = this.#retained.length - 1; index >= 0; index--) {
      const frame = this.#retained.at(index) as RetainedFrame
      if (frame.token !== token) continue
      frame.isConfirmed = true
      break
    }
    if (this.#unconfirmed.has(token)) this.#settle(token, 'edge')
    for (const member of this.#members.values()) this.#sendStatusIfDue(member)
  }

  #linkSettled(message: LinkMessage, outcome: LinkOutcome): void {
    const { token, member: id } = message
    if (outcome === 'delivered') this.#settle(token, 'member')
    else {
      if (outcome === 'absent') this.#unsettled.get(token)?.absent.add(id)
      this.#copyFailed(token, id)
    }
    const member = this.#members.get(id) ?? this.#former.get(id)
    if (member === undefined) return
    const stream = streamOf(member, message.stream)
    stream.pending.delete(message)
    // A link preserves order, so every earlier message has either arrived or never will.
    if (outcome !== 'failed' && message.serial >= (stream.blockedBy ?? 0))
      stream.blockedBy = undefined
    if (message.isRoomWide && (outcome === 'failed' || outcome === 'absent')) {
      stream.uncertain = Math.max(stream.uncertain, message.after + 1)
      member.needsStatus = true
    }
    this.#sendStatusIfDue(member)
  }

  #copyFailed(token: number, member: string): void {
    const send = this.#unsettled.get(token)
    if (!send?.waitingFor?.delete(member) || send.waitingFor.size > 0) return
    const isEmpty = this.#isOnline && [...this.#members.keys()].every((id) => send.absent.has(id))
    this.#settle(token, isEmpty ? 'empty' : 'unreachable')
  }

  #settle(token: number, outcome: SendOutcome): void {
    if (this.#unsettled.has(token)) this.#effects.push({ kind: 'settled', token, outcome })
    this.#forget(token)
  }

  #forget(token: number): void {
    this.#unsettled.delete(token)
    this.#unconfirmed.delete(token)
  }

  // ---- repairs ----------------------------------------------------------------------------------

  /** Sends a status when possible, because the member may have missed frames without knowing it. */
  #suspectLoss(member: Member): void {
    member.needsStatus ||= member.streams.some(({ uncertain }) => uncertain > 0)
    this.#sendStatusIfDue(member)
  }

  #statusSettled(id: string, isDelivered: boolean): void {
    const member = this.#members.get(id) ?? this.#former.get(id)
    if (member === undefined) return
    member.statusesInFlight = Math.max(0, member.statusesInFlight - 1)
    // Sending over a link fails only if its queue is full or the member is gone. We try again when
    // the queue drains or the member returns.
    if (isDelivered) this.#sendStatusIfDue(member)
    else member.needsStatus = true
  }

  /**
   * No status is needed while link messages are pending, because each of those messages reveals any
   * earlier gap to the member.
   */
  #sendStatusIfDue(member: Member): void {
    if (
      !member.needsStatus ||
      member.statusesInFlight > 0 ||
      this.#members.get(member.id) !== member
    )
      return
    const isWaiting = member.streams.some(
      (stream, index) => stream.uncertain > this.#throughOf(stream, index),
    )
    if (!isWaiting) this.#sendStatus(member)
  }

  /** If `next` is given, the status answers a repair request and contains the missing messages. */
  #sendStatus(member: Member, next?: readonly number[]): void {
    member.needsStatus = false
    const streams = member.streams.map((stream, index): StreamStatus => {
      const through = Math.min(
        this.#throughOf(stream, index),
        next === undefined ? Number.POSITIVE_INFINITY : this.#confirmedThrough(index),
      )
      member.needsStatus ||= stream.uncertain > through
      if (next === undefined) return [stream.first, through, []]
      const from = Math.max(stream.repairFrom, next[index] ?? 0)
      stream.repairFrom = Math.max(stream.repairFrom, through + 1)
      const missing =
        from > through
          ? []
          : [...this.#retained].filter(
              (frame) => frame.stream === index && frame.number >= from && frame.number <= through,
            )
      return [stream.first, through, missing.map(({ number, data }) => [number, data])]
    })
    member.isIntroduced = true
    member.statusesInFlight++
    const status: Status = [next === undefined ? 'status' : 'answer', member.alias, streams]
    this.#effects.push({ kind: 'sendStatus', member: member.id, status })
  }

  #throughOf({ pending }: MemberStream, index: number): number {
    const [oldest] = pending
    return oldest?.after ?? this.#countOf(index)
  }

  /**
   * Returns the number of the last message before any unconfirmed frame. Frames on their way to the
   * edge are not lost, and need no repair.
   */
  #confirmedThrough(stream: number): number {
    const oldest = this.#isOnline
      ? [...this.#unconfirmed.values()].find((frame) => frame.stream === stream)
      : undefined
    return oldest === undefined ? this.#countOf(stream) : oldest.number - 1
  }

  #countOf(stream: number): number {
    return this.counts[stream] as number
  }
}

function streamOf(member: Member, index: number): MemberStream {
  return member.streams[index] as MemberStream
}
