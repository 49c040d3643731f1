// The sending half of message delivery in a room (README.md). It numbers our reliable messages,
// sends them over links or through the room's log, and decides when a room-wide send has succeeded.
//
// Invariants
// 1. A room-wide send is settled at most once. It succeeds only if the log or a member has the
//    message, or if we are the only member of the room.
// 2. A room-wide message is kept until the log has it or every member has answered its copy.
// 3. Frames enter the log in the order of their numbers. So when a member reads a frame, it has
//    acknowledged each earlier message or could read a frame about it.
// 4. A message that was sent as copies is never logged for a member that was not sent one.
// 5. A slow member never delays messages to other members.

import { type Machine, type Random, randomU32 } from '../../base/machine-interface.ts'
import { PRIORITIES } from '../../base/priority-queue.ts'
import { KIB, NEVER, NO_BYTES } from '../../base/units.ts'
import { LINK_TTL_MS } from '../../link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { ROOM_PLAINTEXT_BYTES_MAX } from '../key/types.ts'
import {
  type LoggedMessage,
  type Position,
  RECIPIENT_BYTES_MAX,
  type Recipient,
  withPosition,
} from './messages.ts'

/**
 * Maximum number of room-wide sends that are waiting for the edge's confirmation. Further sends
 * fail with `queue-full`.
 */
export const UNCONFIRMED_MAX = 256
/** If a member acknowledges nothing for this long, the copies that it lacks go to the log too. */
export const ACKNOWLEDGE_WITHIN_MS = 1_000
/**
 * A closing room keeps its socket for a second. If a message still has no key after this time, the
 * rest of that second is used to tell the members that they may have missed it.
 */
export const CLOSING_PATIENCE_MS = 900
/**
 * If more than this waits for a member, the log gets only placeholders. A bulk transfer to a slow
 * member would otherwise be sent twice, and would push everything else out of the log.
 */
const BACKLOG_BYTES_MAX = 256 * KIB
/** Leaves room in a frame for its other fields, including our presence. */
const FRAME_DATA_BYTES_MAX = ROOM_PLAINTEXT_BYTES_MAX - 1_280
/** Limits on the frames that are being sealed or are on their way to the edge. */
const APPENDS_MAX = 64
const APPEND_BYTES_MAX = 128 * KIB
/**
 * A frame is readable by whoever is in the room when it is sealed. Once its caller has stopped
 * waiting, a message is therefore shown to later members only up to this age.
 */
const RESEAL_WITHIN_MS = 90_000
/** Maximum number of kept messages per priority. Members that lack a dropped one get `missed`. */
const KEPT_MAX = 10_000
/** The token of a message from an earlier stay, for which no call is waiting. */
const HANDED_OVER = 0

interface Send {
  /** Identifies the call. Tokens count up from 1. */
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
  readonly bytes: number
}

/**
 * `rejected` means that the member does not want the message, and `absent` that it did not list us
 * at the time. After `failed`, it may or may not have the message.
 */
export type LinkOutcome = 'delivered' | 'rejected' | 'absent' | 'failed'

export type OutboxInput =
  | ({ readonly kind: 'sendAll' } & Send)
  | ({ readonly kind: 'sendTo'; readonly member: string } & Send)
  /** The caller has stopped waiting for the result. The message may still arrive. */
  | { readonly kind: 'cancel'; readonly token: number }
  /** `stay` differs each time that the member's application joins the room. */
  | { readonly kind: 'added'; readonly member: string; readonly stay: string }
  | { readonly kind: 'removed'; readonly member: string; readonly hasTimedOut?: boolean }
  /** Whether the room has members that we have blocked. They hold the room key too. */
  | { readonly kind: 'blockedChanged'; readonly hasBlocked: boolean }
  | { readonly kind: 'online'; readonly isOnline: boolean }
  | { readonly kind: 'linkSettled'; readonly message: LinkMessage; readonly outcome: LinkOutcome }
  | { readonly kind: 'sealed'; readonly append: number; readonly frame: Uint8Array }
  | { readonly kind: 'appended'; readonly append: number }
  /** The edge has dropped something that we sent. */
  | { readonly kind: 'throttled' }
  /** We are about to leave, so members cannot count on our links any longer. */
  | { readonly kind: 'closing' }
  | { readonly kind: 'wake' }

/**
 * A send succeeds when a `member` or the `edge` has received the message, or when the room is
 * `empty`. `unreachable` means that nobody confirmed it.
 */
export type SendOutcome = 'member' | 'edge' | 'empty' | 'unreachable' | 'queue-full'

export interface SealRequest extends LoggedMessage {
  readonly kind: 'seal'
  /** Identifies this attempt to append the message. */
  readonly append: number
  readonly stream: number
  readonly number: number
  /** True if no former member may be able to read the frame. */
  readonly withoutFormerMembers: boolean
  /** True for the first frame since we entered the room, which should carry our presence. */
  readonly isIntroduction: boolean
}

export type OutboxEffect =
  | { readonly kind: 'sendByLink'; readonly message: LinkMessage; readonly bytes: Uint8Array }
  | SealRequest
  /** Append a loss notice, so that members which lack this message report it as missed. */
  | { readonly kind: 'reportLoss'; readonly stream: number; readonly number: number }
  /** The frames that are being sealed are no longer needed. */
  | { readonly kind: 'cancelSeals' }
  | { readonly kind: 'append'; readonly append: number; readonly frame: Uint8Array }
  | { readonly kind: 'settled'; readonly token: number; readonly outcome: SendOutcome }

/** The state of one member for one priority. */
interface MemberStream {
  /** The number of the first room-wide message that is meant for the member. */
  readonly first: number
  /** The link messages that have no outcome yet, oldest first. */
  readonly pending: Set<LinkMessage>
  /** The serial number of the last message that was addressed only to this member. */
  lastAddressed: number
  /** No link message up to this serial number can still arrive. */
  answeredThrough: number
  /** The number of the last room-wide message of which the member was sent a copy. */
  lastCopied: number
}

interface Member {
  readonly id: string
  readonly stay: string
  readonly alias: number
  readonly streams: readonly MemberStream[]
  knowsAlias: boolean
  pendingBytes: number
}

/** A room-wide message that some member may still lack. */
interface Kept extends Send {
  readonly number: number
  readonly sentAtMs: number
  /** True if every member was sent a copy. Otherwise they depend on the log. */
  readonly isCopied: boolean
  /** True if the log may get only a placeholder. */
  readonly isBulky: boolean
  /** The members that were sent a copy and have not answered it. */
  readonly unanswered: Map<Member, 'pending' | 'failed'>
  /** The members that must first get an addressed message, with its serial number. */
  readonly blockers: ReadonlyMap<Member, number>
  /** The `previous` of the frame, which is fixed by the first attempt to append it. */
  previous?: number
  /** The current attempt to append it. */
  append?: number | undefined
}

interface Append {
  readonly message: Kept
  readonly bytes: number
  readonly isPlaceholder: boolean
  isSealed: boolean
}

interface Stream {
  /** The number of the last room-wide message. */
  count: number
  /** The number of the last message that was given to the log, or that is lost. */
  lastLogged: number
  /** The kept messages up to this number must go to the log. */
  dueThrough: number
  /** By number, oldest first. */
  readonly kept: Map<number, Kept>
}

/**
 * What the outbox of our next stay in the room starts with. Members may not notice at once that we
 * left and joined again, so our numbers continue, and messages that they lack still go to the log.
 */
export interface Handover {
  readonly streams: readonly Stream[]
  /** The first numbers of each member, by its stay. */
  readonly firsts: ReadonlyMap<string, readonly number[]>
}

export function newHandover(count: number): Handover {
  return {
    streams: PRIORITIES.map(() => ({ count, lastLogged: 0, dueThrough: 0, kept: new Map() })),
    firsts: new Map(),
  }
}

export class RoomOutbox implements Machine<OutboxInput, OutboxEffect> {
  readonly #random: Random
  readonly #streams: readonly Stream[]
  readonly #earlierFirsts: Map<string, readonly number[]>
  readonly #members = new Map<string, Member>()
  /**
   * Members whose grace period ended while we were away. If the rest of the replay shows them back,
   * they keep their claim to what we sent meanwhile, because they could not know that we still
   * addressed their earlier stay.
   */
  readonly #timedOut = new Set<string>()
  /** The sends that have a number and no outcome yet, by token. */
  readonly #unsettled = new Map<number, Kept>()
  /** How many of them only the edge can confirm. */
  #unconfirmed = 0
  /** Sends that are deferred because we were disconnected and knew no member to send to. */
  #unsent: Send[] = []
  /** When each member that lacks a copy must have acknowledged something. */
  readonly #deadlines = new Map<Member, number>()
  readonly #appends = new Map<number, Append>()
  #appendBytes = 0
  #reportLossesAtMs = NEVER
  /** False once the socket may close before another loss notice is sent. */
  #canReportLoss = true
  #lastAppend = 0
  #serial = 0
  #isOnline = false
  #isIntroduced = false
  #hasBlocked = false
  #nowMs = 0
  #effects: OutboxEffect[] = []

  constructor(handover: Handover, random: Random) {
    this.#random = random
    this.#streams = handover.streams
    this.#earlierFirsts = new Map(handover.firsts)
  }

  /** True if every room-wide message has reached the log or all members. */
  get isIdle(): boolean {
    return this.#streams.every(({ kept }) => kept.size === 0)
  }

  /** Returns a copy of the state that our next stay in the room needs. */
  handOver(): Handover {
    const streams = this.#streams.map(({ count, lastLogged, kept }) => {
      const copies = new Map<number, Kept>()
      for (const [number, message] of kept) {
        const unanswered: Kept['unanswered'] = new Map()
        for (const member of message.unanswered.keys()) {
          unanswered.set(member, 'failed')
        }

        // The log never gets the content of a bulky message, so it need not stay in memory.
        const data = message.isBulky ? NO_BYTES : message.data
        copies.set(number, { ...message, token: HANDED_OVER, data, append: undefined, unanswered })
      }

      return { count, lastLogged, dueThrough: count, kept: copies }
    })

    const firsts = new Map(this.#earlierFirsts)
    for (const member of this.#members.values()) {
      firsts.set(
        member.stay,
        member.streams.map(({ first }) => first),
      )
    }

    return { streams, firsts }
  }

  get wakeAtMs(): number | undefined {
    let next = this.isIdle ? NEVER : this.#reportLossesAtMs
    for (const atMs of this.#deadlines.values()) {
      next = Math.min(next, atMs)
    }

    return next === NEVER ? undefined : next
  }

  receive(input: OutboxInput, nowMs: number): readonly OutboxEffect[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#receive(input)

    if (this.#isOnline) {
      for (const stream of this.#streams) {
        this.#logDue(stream)
      }
    }

    return this.#effects
  }

  #receive(input: OutboxInput): void {
    switch (input.kind) {
      case 'sendAll':
        return this.#sendAll(input)

      case 'sendTo':
        return this.#sendTo(input.member, input)

      case 'cancel':
        this.#unsent = this.#unsent.filter(({ token }) => token !== input.token)
        return this.#forgetSend(input.token)

      case 'added':
        return this.#add(input.member, input.stay)

      case 'removed':
        if (input.hasTimedOut && !this.#isOnline) {
          this.#timedOut.add(input.member)
          return
        }

        return this.#remove(input.member)

      case 'blockedChanged':
        this.#hasBlocked = input.hasBlocked
        return this.#audienceChanged()

      case 'online':
        return this.#setOnline(input.isOnline)

      case 'linkSettled':
        return this.#linkSettled(input.message, input.outcome)

      case 'sealed':
        return this.#sealed(input.append, input.frame)

      case 'appended':
        return this.#appended(input.append)

      case 'throttled':
        return this.#restartAppends(() => true)

      case 'closing':
        this.#reportLossesAtMs = this.#nowMs + CLOSING_PATIENCE_MS

        for (const stream of this.#streams) {
          stream.dueThrough = stream.count
        }

        return

      case 'wake':
        return this.#expire()
    }
  }

  // ---- members and the edge ---------------------------------------------------------------------

  #add(id: string, stay: string): void {
    this.#timedOut.delete(id)

    if (this.#members.get(id)?.stay === stay) {
      return
    }

    this.#remove(id)

    const firsts = this.#earlierFirsts.get(stay)
    const streams = this.#streams.map(({ count }, index) => ({
      first: firsts?.[index] ?? count + 1,
      pending: new Set<LinkMessage>(),
      lastAddressed: 0,
      answeredThrough: 0,
      lastCopied: 0,
    }))

    const alias = randomU32(this.#random)
    this.#members.set(id, { id, stay, alias, streams, knowsAlias: false, pendingBytes: 0 })
    this.#audienceChanged()
  }

  /** A frame that is still waiting for its key would become readable by the new member. */
  #audienceChanged(): void {
    const appends = [...this.#appends.values()]
    if (appends.some(({ isSealed, message }) => !isSealed && message.isCopied)) {
      this.#restartAppends(({ isSealed }) => !isSealed)
    }
  }

  #remove(id: string): void {
    const member = this.#members.get(id)
    if (member === undefined) {
      return
    }

    this.#members.delete(id)
    this.#deadlines.delete(member)

    for (const message of this.#streams.flatMap(({ kept }) => [...kept.values()])) {
      if (message.unanswered.delete(member)) {
        this.#reviewCopies(message)
      }
    }
  }

  #removeTimedOut(): void {
    for (const id of this.#timedOut) {
      this.#remove(id)
    }

    this.#timedOut.clear()
  }

  #setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline

    if (!isOnline) {
      return
    }

    this.#removeTimedOut()

    // The replay has confirmed the frames that arrived before we lost the socket.
    this.#restartAppends(() => true)
    this.#isIntroduced = false
    this.#earlierFirsts.clear()

    for (const send of this.#unsent.splice(0)) {
      this.#sendAll(send)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #sendAll(send: Send): void {
    const { token } = send
    this.#removeTimedOut()

    if (this.#unconfirmed + this.#unsent.length >= UNCONFIRMED_MAX) {
      this.#effects.push({ kind: 'settled', token, outcome: 'queue-full' })
    } else if (!this.#isOnline && (this.#members.size === 0 || this.#unsent.length > 0)) {
      this.#unsent.push(send)
    } else if (this.#members.size === 0) {
      this.#effects.push({ kind: 'settled', token, outcome: 'empty' })
    } else {
      this.#distribute(send)
    }
  }

  #distribute({ token, stream: index, data }: Send): void {
    const members = [...this.#members.values()]
    const stream = this.#stream(index)

    const blockers = new Map<Member, number>()
    for (const member of members) {
      const { lastAddressed, answeredThrough } = memberStream(member, index)
      if (lastAddressed > answeredThrough) {
        blockers.set(member, lastAddressed)
      }
    }

    const isLarge = members.length >= SMALL_ROOM_PEERS_MAX
    const fitsFrame = data.length + RECIPIENT_BYTES_MAX * blockers.size <= FRAME_DATA_BYTES_MAX
    const isCopied = !isLarge || !fitsFrame
    const hasBacklog = members.some(({ pendingBytes }) => pendingBytes > BACKLOG_BYTES_MAX)
    const message: Kept = {
      token,
      stream: index,
      data,
      number: ++stream.count,
      sentAtMs: this.#nowMs,
      isCopied,
      isBulky: isCopied && (!fitsFrame || hasBacklog),
      unanswered: new Map(),
      blockers,
    }

    this.#keep(message)
    this.#unsettled.set(token, message)

    if (!isCopied) {
      this.#unconfirmed++
      stream.dueThrough = message.number
    }

    this.#sendCopies(message, isCopied ? members : [...blockers.keys()])
  }

  #keep(message: Kept): void {
    const stream = this.#stream(message.stream)
    stream.kept.set(message.number, message)

    const [oldest] = stream.kept.values()
    if (oldest !== undefined && stream.kept.size > KEPT_MAX) {
      stream.lastLogged = Math.max(stream.lastLogged, oldest.number)
      this.#release(oldest)
    }
  }

  #sendCopies(message: Kept, members: readonly Member[]): void {
    const { stream, number, data } = message

    // The members share these bytes, because a message can be large.
    const encodings = new Map<boolean, Uint8Array>()

    for (const member of members) {
      const state = memberStream(member, stream)
      const isFirst = number === state.first
      const position: Position = { kind: 'roomWide', stream, number, isFirst }
      const bytes = encodings.get(isFirst) ?? withPosition(position, data)
      encodings.set(isFirst, bytes)

      state.lastCopied = number
      message.unanswered.set(member, 'pending')

      if (message.isCopied && !this.#deadlines.has(member)) {
        this.#deadlines.set(member, this.#nowMs + ACKNOWLEDGE_WITHIN_MS)
      }

      this.#sendByLink(member, message.token, position, bytes)
    }
  }

  #sendTo(id: string, { token, stream, data }: Send): void {
    const member = this.#members.get(id)
    if (member === undefined) {
      this.#effects.push({ kind: 'settled', token, outcome: 'unreachable' })
      return
    }

    // The message follows our earlier room-wide messages. Copies of those that the log does not
    // have yet keep it from depending on our connection to the edge.
    const state = memberStream(member, stream)
    const { count, kept } = this.#stream(stream)
    if (state.lastCopied < count) {
      for (const message of kept.values()) {
        const isOwed = message.number > state.lastCopied && message.number >= state.first
        if (isOwed && message.data.length > 0) {
          this.#sendCopies(message, [member])
        }
      }
    }

    const position: Position = {
      kind: 'addressed',
      stream,
      after: count,
      isFirst: count < state.first,
      alias: member.alias,
    }

    this.#sendByLink(member, token, position, withPosition(position, data))
    state.lastAddressed = this.#serial
  }

  #sendByLink(member: Member, token: number, position: Position, bytes: Uint8Array): void {
    const message: LinkMessage = {
      member: member.id,
      token,
      stream: position.stream,
      isRoomWide: position.kind === 'roomWide',
      after: position.kind === 'roomWide' ? position.number - 1 : position.after,
      serial: ++this.#serial,
      bytes: bytes.length,
    }

    memberStream(member, position.stream).pending.add(message)
    member.pendingBytes += bytes.length
    this.#effects.push({ kind: 'sendByLink', message, bytes })
  }

  // ---- outcomes of link messages ----------------------------------------------------------------

  #linkSettled(sent: LinkMessage, outcome: LinkOutcome): void {
    const stream = this.#stream(sent.stream)
    const message = sent.isRoomWide ? stream.kept.get(sent.after + 1) : undefined
    if (outcome === 'delivered' && (this.#canReportLoss || !othersMayLack(message, sent.member))) {
      this.#settle(sent.token, 'member')
    }

    const member = this.#members.get(sent.member)
    if (member === undefined || !memberStream(member, sent.stream).pending.delete(sent)) {
      return
    }

    member.pendingBytes -= sent.bytes

    if (outcome !== 'failed') {
      this.#answered(member, sent)
      member.knowsAlias ||= outcome === 'delivered' && !sent.isRoomWide
    }

    if (message === undefined) {
      return
    }

    if (outcome === 'failed' || outcome === 'absent') {
      message.unanswered.set(member, 'failed')
      stream.dueThrough = Math.max(stream.dueThrough, message.number)
    } else {
      message.unanswered.delete(member)
    }

    this.#reviewCopies(message)
  }

  #answered(member: Member, { stream, serial }: LinkMessage): void {
    // A link preserves order, so every earlier message has either arrived or never will.
    const state = memberStream(member, stream)
    state.answeredThrough = Math.max(state.answeredThrough, serial)

    if (member.pendingBytes === 0) {
      this.#deadlines.delete(member)
    } else if (this.#deadlines.has(member)) {
      this.#deadlines.set(member, this.#nowMs + ACKNOWLEDGE_WITHIN_MS)
    }
  }

  /** Drops a copied message once no member is left that could need it. */
  #reviewCopies(message: Kept): void {
    if (message.isCopied && message.unanswered.size === 0) {
      const isEmpty = this.#isOnline && this.#members.size === 0
      this.#settle(message.token, isEmpty ? 'empty' : 'unreachable')
      this.#release(message)
    }
  }

  #expire(): void {
    if (this.#reportLossesAtMs <= this.#nowMs) {
      this.#reportLossesAtMs = NEVER
      this.#canReportLoss = false
      this.#reportLosses()
    }

    for (const [member, atMs] of this.#deadlines) {
      if (atMs > this.#nowMs) {
        continue
      }

      this.#deadlines.delete(member)

      for (const [index, { pending, lastCopied }] of member.streams.entries()) {
        const stream = this.#stream(index)
        if (pending.size > 0) {
          stream.dueThrough = Math.max(stream.dueThrough, lastCopied)
        }
      }
    }
  }

  // ---- the log ----------------------------------------------------------------------------------

  #logDue(stream: Stream): void {
    for (const message of stream.kept.values()) {
      const isWindowFull =
        this.#appends.size >= APPENDS_MAX || this.#appendBytes >= APPEND_BYTES_MAX
      if (message.number > stream.dueThrough || isWindowFull) {
        return
      }

      if (message.append !== undefined) {
        continue
      }

      if (this.#isCoveredByNext(stream, message)) {
        this.#release(message)
      } else {
        this.#startAppend(stream, message)
      }
    }
  }

  /** Reports the last message of each stream that is not logged, unless its call can still fail. */
  #reportLosses(): void {
    for (const { kept } of this.#streams) {
      const lost = [...kept.values()].findLast(
        ({ token, append = 0 }) =>
          !this.#unsettled.has(token) && !this.#appends.get(append)?.isSealed,
      )
      if (lost !== undefined) {
        this.#effects.push({ kind: 'reportLoss', stream: lost.stream, number: lost.number })
      }
    }
  }

  /** One placeholder is enough for a run of bulky messages whose copies are on their way. */
  #isCoveredByNext({ kept, dueThrough }: Stream, message: Kept): boolean {
    const next = kept.get(message.number + 1)
    const isNextPlaceholder = next?.isBulky === true && next.number <= dueThrough
    const isNew = message.previous === undefined

    return message.isBulky && isNew && isNextPlaceholder && !hasFailedCopy(message)
  }

  #startAppend(stream: Stream, message: Kept): void {
    const { number } = message
    const data = this.#mayLogData(message) ? message.data : undefined
    const waiting = this.#waitingForLink(message, data === undefined)
    const canName = waiting.length * RECIPIENT_BYTES_MAX <= FRAME_DATA_BYTES_MAX
    const isComingByLink = message.isCopied && canName && !hasFailedCopy(message)
    const isLost = data === undefined && !isComingByLink

    message.previous ??= stream.lastLogged
    stream.lastLogged = Math.max(stream.lastLogged, number)

    const append = ++this.#lastAppend
    const bytes = data?.length ?? 0
    message.append = append
    this.#appends.set(append, { message, bytes, isPlaceholder: !data, isSealed: false })
    this.#appendBytes += bytes

    this.#effects.push({
      kind: 'seal',
      append,
      stream: message.stream,
      number,
      previous: isLost ? number : message.previous,
      byLink: isLost ? lackingMembers(message) : waiting.map(recipientName),
      data,
      withoutFormerMembers: message.isCopied,
      isIntroduction: !this.#isIntroduced,
    })

    this.#isIntroduced = true
  }

  /** Returns false if the log may get only a placeholder for the message. */
  #mayLogData({ token, stream, number, sentAtMs, isCopied, isBulky }: Kept): boolean {
    const ageMs = this.#unsettled.has(token) ? 0 : this.#nowMs - sentAtMs
    if (ageMs >= LINK_TTL_MS) {
      return false
    }

    // The room that we have joined again may have other members, and even another password.
    if (!isCopied && token !== HANDED_OVER && ageMs < RESEAL_WITHIN_MS) {
      return true
    }

    const members = [...this.#members.values()]
    const hasNewcomer = members.some((member) => memberStream(member, stream).first > number)
    return !isBulky && !hasNewcomer && !this.#hasBlocked
  }

  /** Returns the members whose links still carry something that must precede the frame. */
  #waitingForLink(
    { stream, number, blockers, unanswered }: Kept,
    isPlaceholder: boolean,
  ): Member[] {
    if (isPlaceholder) {
      return [...this.#members.values()].filter((member) => {
        const [oldest] = memberStream(member, stream).pending
        return oldest !== undefined && oldest.after < number
      })
    }

    return [...blockers.keys()].filter(
      (member) =>
        unanswered.get(member) === 'pending' &&
        memberStream(member, stream).answeredThrough < (blockers.get(member) ?? 0),
    )
  }

  #sealed(id: number, frame: Uint8Array): void {
    const append = this.#appends.get(id)
    if (append !== undefined && this.#isOnline) {
      append.isSealed = true
      this.#effects.push({ kind: 'append', append: id, frame })
    }
  }

  #appended(id: number): void {
    const append = this.#appends.get(id)
    if (append === undefined) {
      return
    }

    const { message, isPlaceholder } = append
    if (!isPlaceholder) {
      this.#settle(message.token, 'edge')
    } else if (![...message.unanswered.values()].includes('pending')) {
      this.#settle(message.token, 'unreachable')
    }

    this.#release(message)
  }

  /** Abandons some attempts. `#logDue` then starts them again, with the current key. */
  #restartAppends(isAbandoned: (append: Append) => boolean): void {
    for (const append of [...this.#appends.values()].filter(isAbandoned)) {
      this.#endAppend(append.message)
      this.#isIntroduced = false
    }

    this.#effects.push({ kind: 'cancelSeals' })
  }

  #endAppend(message: Kept): void {
    const id = message.append ?? 0
    this.#appendBytes -= this.#appends.get(id)?.bytes ?? 0
    this.#appends.delete(id)
    message.append = undefined
  }

  // ---- bookkeeping ------------------------------------------------------------------------------

  #release(message: Kept): void {
    this.#endAppend(message)
    this.#stream(message.stream).kept.delete(message.number)
  }

  #settle(token: number, outcome: SendOutcome): void {
    if (this.#unsettled.has(token)) {
      this.#effects.push({ kind: 'settled', token, outcome })
    }

    this.#forgetSend(token)
  }

  #forgetSend(token: number): void {
    if (this.#unsettled.get(token)?.isCopied === false) {
      this.#unconfirmed--
    }

    this.#unsettled.delete(token)
  }

  #stream(index: number): Stream {
    return this.#streams[index] as Stream
  }
}

function memberStream(member: Member, index: number): MemberStream {
  return member.streams[index] as MemberStream
}

function othersMayLack(message: Kept | undefined, member: string): boolean {
  if (message === undefined) {
    return false
  }

  return !message.isCopied || [...message.unanswered.keys()].some(({ id }) => id !== member)
}

function hasFailedCopy({ unanswered }: Kept): boolean {
  return [...unanswered.values()].includes('failed')
}

/** Names those who were sent a copy in vain, so that they can tell themselves from newcomers. */
function lackingMembers({ unanswered }: Kept): Recipient[] {
  const ids = [...unanswered.keys()].map(({ id }) => id)
  return ids.slice(0, FRAME_DATA_BYTES_MAX / RECIPIENT_BYTES_MAX)
}

function recipientName({ knowsAlias, alias, id }: Member): Recipient {
  return knowsAlias ? alias : id
}
