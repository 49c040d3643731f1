// The sending half of message delivery in a room (README.md), which is run by
// client/core/room/message-delivery.ts. It numbers our reliable messages separately for each
// priority, chooses their route, and tells the caller whether a send has succeeded.
//
// An *addressed* message is for one member, and takes its link. A message to the whole room reaches
// a member as a *copy* over its link, or as a *frame* in the room's *log*, which the edge forwards
// to everyone. It has one of three routes:
//
//   log         In a large room, it goes straight to the log.
//   copies      In a small room, each member is sent a copy. If one fails, it goes to the log too.
//   copiesOnly  The same, but a frame has only its number, so members can tell that they missed it.
//
// This class only marks a message as due for the log, and log-writer.ts appends it.
//
// A send is settled at its first acknowledgement, but we retain the message until no member can
// need it any more.
//
// Invariants
// 1. A room-wide send is settled at most once. It succeeds only if the log or a member has the
//    message, or if we are the only member of the room.
// 2. A room-wide message is retained until the log has it or every member has confirmed its copy.
// 3. Frames enter the log in the order of their numbers. An earlier message is skipped only if the
//    members have confirmed their copies, or a later frame accounts for it.
// 4. A message that was sent as copies is never logged for a member that was not sent one.
// 5. A slow member never delays messages to other members.

import { type Machine, type Random, randomU32 } from '../../base/machine-interface.ts'
import { KIB, NEVER } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { copyForHandover, type Handover } from './handover.ts'
import { FRAME_DATA_BYTES_MAX } from './log-frames.ts'
import { LogWriter } from './log-writer.ts'
import { type Position, RECIPIENT_BYTES_MAX, withPosition } from './messages.ts'
import type { LinkOutcome, OutboxEffect, OutboxInput, SendOutcome } from './outbox-interface.ts'
import {
  addPending,
  createMember,
  type LinkMessage,
  markAnswered,
  memberSequence,
  type OutboxMember,
  pendingAddressedSerials,
  removePending,
} from './outbox-members.ts'
import {
  hasPendingCopy,
  isCopiedToAll,
  type MessageRoute,
  markDue,
  markLogged,
  type OutgoingSequence,
  othersMayLack,
  type RetainedMessage,
  type SendRequest,
} from './outbox-state.ts'

export type {
  LinkOutcome,
  OutboxEffect,
  OutboxInput,
  SealEffect,
  SendOutcome,
} from './outbox-interface.ts'

/**
 * Maximum number of room-wide sends that are waiting for the edge's confirmation. Further sends
 * fail with `queue-full`.
 */
export const UNCONFIRMED_MAX = 256
/** If a member acknowledges nothing for this long, the copies that it lacks go to the log too. */
export const ACKNOWLEDGE_WITHIN_MS = 1_000
/**
 * After `close()`, a room keeps its socket open for a second. If a message is still waiting for a
 * room key after this time, we use the rest of that second to tell the members that they may have
 * missed it.
 */
export const CLOSING_PATIENCE_MS = 900
/**
 * If more than this many bytes are unacknowledged on any member's link, the content of new copied
 * messages stays out of the log. A bulk transfer to a slow member would otherwise be sent twice,
 * and would push everything else out of the log.
 */
const BACKLOG_BYTES_MAX = 256 * KIB
/** Maximum number of retained messages per priority. Dropping one causes a `missed` event. */
const RETAINED_MAX = 10_000

export class RoomOutbox implements Machine<OutboxInput, OutboxEffect> {
  readonly #random: Random
  readonly #sequences: readonly OutgoingSequence[]
  /**
   * From our previous membership: the first number in each sequence that is meant for each member.
   */
  readonly #inheritedFirstNumbers: Map<string, readonly number[]>
  readonly #members = new Map<string, OutboxMember>()
  /**
   * While we catch up on the log after reconnecting, it may show a member timing out and then
   * joining again. That member should still get the messages that we have retained for it. So we
   * remove it only when we have caught up, or when we next send to the room.
   */
  readonly #timedOutMembers = new Set<string>()
  /** The room-wide sends that have a number and no outcome yet, by send id. */
  readonly #unsettledSends = new Map<number, RetainedMessage>()
  /** How many unsettled sends have the route `log`, and so wait for the edge's confirmation. */
  #awaitingEdgeCount = 0
  /** Sends that are deferred because we were disconnected and knew no member to send to. */
  #offlineSends: SendRequest[] = []
  /**
   * For each member with unacknowledged copies, when we stop waiting for its next acknowledgement
   * and send those messages to the log too.
   */
  readonly #ackDeadlines = new Map<OutboxMember, number>()
  readonly #logWriter: LogWriter
  /**
   * While we are closing, when we send *loss notices*. These frames need no room key, and tell the
   * members about the messages that they will not get.
   */
  #lossNoticesAtMs = NEVER
  /** False once the notices have gone out, because the socket may close before a further one. */
  #canSendLossNotice = true
  /** The serial number of the last link message. */
  #lastSerial = 0
  #isOnline = false
  #nowMs = 0
  #effects: OutboxEffect[] = []

  constructor(handover: Handover, random: Random) {
    this.#random = random
    this.#sequences = handover.sequences
    this.#inheritedFirstNumbers = new Map(handover.firstNumbers)
    this.#logWriter = new LogWriter({
      members: this.#members,
      waitingCallers: this.#unsettledSends,
      emit: (effect) => this.#effects.push(effect),
    })
  }

  /** True if every room-wide message has reached the log or all members. */
  get isIdle(): boolean {
    return this.#sequences.every(({ retained }) => retained.size === 0)
  }

  hasMember(id: string): boolean {
    return this.#members.has(id)
  }

  /** Returns a copy of the state that the next outbox needs if we join the room again. */
  handOver(): Handover {
    const firstNumbers = new Map(this.#inheritedFirstNumbers)
    for (const { membershipId, sequences } of this.#members.values()) {
      const numbers = sequences.map(({ firstNumber }) => firstNumber)
      firstNumbers.set(membershipId, numbers)
    }

    return { sequences: this.#sequences.map(copyForHandover), firstNumbers }
  }

  get wakeAtMs(): number | undefined {
    let next = this.isIdle ? NEVER : this.#lossNoticesAtMs
    for (const atMs of this.#ackDeadlines.values()) {
      next = Math.min(next, atMs)
    }

    return next === NEVER ? undefined : next
  }

  receive(input: OutboxInput, nowMs: number): readonly OutboxEffect[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#dispatch(input)

    if (this.#isOnline) {
      for (const sequence of this.#sequences) {
        this.#logWriter.appendDue(sequence, nowMs)
      }
    }

    return this.#effects
  }

  #dispatch(input: OutboxInput): void {
    switch (input.kind) {
      case 'sendAll':
        return this.#sendAll(input)

      case 'sendTo':
        return this.#sendTo(input.member, input)

      case 'cancel':
        this.#offlineSends = this.#offlineSends.filter(({ sendId }) => sendId !== input.sendId)
        return this.#forgetSend(input.sendId)

      case 'memberAdded':
        return this.#addMember(input.member, input.membershipId)

      case 'memberRemoved':
        if (input.hasTimedOut && !this.#isOnline) {
          this.#timedOutMembers.add(input.member)
          return
        }

        return this.#removeMember(input.member)

      case 'blockedChanged':
        return this.#logWriter.setHasBlocked(input.hasBlocked)

      case 'online':
        return this.#setOnline(input.isOnline)

      case 'linkSettled':
        return this.#onLinkSettled(input.message, input.outcome)

      case 'sealed':
        // The frame that the log writer asked for has been encrypted and signed.
        if (this.#isOnline) {
          this.#logWriter.submit(input.attemptId, input.frame)
        }
        return

      case 'appended':
        return this.#confirmAppend(input.attemptId)

      case 'rateLimited':
        return this.#logWriter.restartAll()

      case 'closing':
        return this.#beginClosing()

      case 'wake':
        return this.#handleTimeouts()
    }
  }

  // ---- members and the edge ---------------------------------------------------------------------
  //
  // A member is sent only the messages that are numbered after it was added.

  #addMember(id: string, membershipId: string): void {
    this.#timedOutMembers.delete(id)

    if (this.#members.get(id)?.membershipId === membershipId) {
      return
    }

    this.#removeMember(id)

    const firstNumbers =
      this.#inheritedFirstNumbers.get(membershipId) ??
      this.#sequences.map(({ lastNumber }) => lastNumber + 1)

    // The random number is the member's *alias*, a short name by which our frames can refer to it.
    this.#members.set(id, createMember(id, membershipId, randomU32(this.#random), firstNumbers))
    this.#logWriter.restartUnsealed()
  }

  #removeMember(id: string): void {
    const member = this.#members.get(id)
    if (member === undefined) {
      return
    }

    this.#members.delete(id)
    this.#ackDeadlines.delete(member)

    const messages = this.#sequences.flatMap(({ retained }) => [...retained.values()])
    for (const message of messages) {
      if (message.unconfirmed.delete(member)) {
        this.#releaseIfConfirmed(message)
      }
    }
  }

  #removeTimedOutMembers(): void {
    for (const id of this.#timedOutMembers) {
      this.#removeMember(id)
    }

    this.#timedOutMembers.clear()
  }

  #setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline

    if (!isOnline) {
      return
    }

    this.#removeTimedOutMembers()

    // Frames that reached the edge before we lost the socket have been confirmed by the replay of
    // the log. We append again any that remain unconfirmed.
    this.#logWriter.restartAll()
    this.#inheritedFirstNumbers.clear()

    for (const send of this.#offlineSends.splice(0)) {
      this.#sendAll(send)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #sendAll(send: SendRequest): void {
    const { sendId } = send
    this.#removeTimedOutMembers()

    // While we are offline, we cannot know that the room is empty. Later sends queue behind a
    // deferred one, so that they keep their order.
    const isAlone = this.#members.size === 0
    const mustDefer = !this.#isOnline && (isAlone || this.#offlineSends.length > 0)

    if (this.#awaitingEdgeCount + this.#offlineSends.length >= UNCONFIRMED_MAX) {
      this.#effects.push({ kind: 'settled', sendId, outcome: 'queue-full' })
    } else if (mustDefer) {
      this.#offlineSends.push(send)
    } else if (isAlone) {
      this.#effects.push({ kind: 'settled', sendId, outcome: 'empty' })
    } else {
      this.#numberAndRoute(send)
    }
  }

  /** Numbers a room-wide message, and decides whether it travels as copies or through the log. */
  #numberAndRoute(send: SendRequest): void {
    const { sendId, data } = send
    const members = [...this.#members.values()]
    const sequence = this.#sequence(send.priorityIndex)

    // An addressed message may still be on its way to some members, and this one must not overtake
    // it. A frame would name those members to make them wait, and each name takes space.
    const addressedInFlight = pendingAddressedSerials(members, send.priorityIndex)
    const frameBytes = data.length + RECIPIENT_BYTES_MAX * addressedInFlight.size

    const message: RetainedMessage = {
      sendId,
      priorityIndex: send.priorityIndex,
      data,
      number: ++sequence.lastNumber,
      sentAtMs: this.#nowMs,
      route: chooseRoute(members, frameBytes),
      unconfirmed: new Map(),
      mustFollow: addressedInFlight,
    }

    this.#retain(message)
    this.#unsettledSends.set(sendId, message)

    if (isCopiedToAll(message)) {
      this.#sendCopies(message, members)
    } else {
      this.#awaitingEdgeCount++
      markDue(sequence, message.number)

      // The frame could overtake an addressed message that is still on its way. Its recipient
      // therefore also gets a copy, which follows that message on the link.
      this.#sendCopies(message, [...addressedInFlight.keys()])
    }
  }

  /** Stores a message. Beyond the limit, the oldest one is dropped and counts as lost. */
  #retain(message: RetainedMessage): void {
    const sequence = this.#sequence(message.priorityIndex)
    sequence.retained.set(message.number, message)

    const [oldest] = sequence.retained.values()
    if (oldest !== undefined && sequence.retained.size > RETAINED_MAX) {
      // We act as if it had been logged. The next frame then names it as its predecessor, so a
      // member that lacks it reports it as missed.
      markLogged(sequence, oldest.number)
      this.#release(oldest)
    }
  }

  #sendCopies(message: RetainedMessage, members: readonly OutboxMember[]): void {
    const { priorityIndex, number, data } = message

    // A message can be large, so we do not encode it for each member. The encoding depends only on
    // `isFirst`, so there are at most two.
    const encodings = new Map<boolean, Uint8Array>()

    for (const member of members) {
      const state = memberSequence(member, priorityIndex)
      const isFirst = number === state.firstNumber
      const position: Position = { kind: 'roomWide', priorityIndex, number, isFirst }
      const bytes = encodings.get(isFirst) ?? withPosition(position, data)
      encodings.set(isFirst, bytes)

      state.copiedNumber = number
      message.unconfirmed.set(member, 'pending')

      // A message on the route `log` needs no deadline, because it goes to the log anyway.
      if (isCopiedToAll(message) && !this.#ackDeadlines.has(member)) {
        this.#ackDeadlines.set(member, this.#nowMs + ACKNOWLEDGE_WITHIN_MS)
      }

      this.#sendByLink(member, message.sendId, position, bytes)
    }
  }

  #sendTo(id: string, { sendId, priorityIndex, data }: SendRequest): void {
    const member = this.#members.get(id)
    if (member === undefined) {
      this.#effects.push({ kind: 'settled', sendId, outcome: 'unreachable' })
      return
    }

    this.#sendMissingCopies(member, priorityIndex)

    const state = memberSequence(member, priorityIndex)
    const { lastNumber } = this.#sequence(priorityIndex)
    const position: Position = {
      kind: 'addressed',
      priorityIndex,
      after: lastNumber,
      isFirst: lastNumber < state.firstNumber,
      alias: member.alias,
    }

    this.#sendByLink(member, sendId, position, withPosition(position, data))
    state.addressedSerial = this.#lastSerial
  }

  /**
   * A member delivers an addressed message only after our earlier room-wide ones. If some of those
   * are still waiting for the log, it would be stuck while we are disconnected from the edge. So we
   * first send the member copies of them.
   */
  #sendMissingCopies(member: OutboxMember, priorityIndex: number): void {
    const state = memberSequence(member, priorityIndex)
    const { lastNumber, retained } = this.#sequence(priorityIndex)
    if (state.copiedNumber >= lastNumber) {
      return
    }

    for (const message of retained.values()) {
      const lacksCopy = message.number > state.copiedNumber && message.number >= state.firstNumber

      // A message from before we rejoined may have lost its content (handover.ts).
      const hasContent = message.data.length > 0
      if (lacksCopy && hasContent) {
        this.#sendCopies(message, [member])
      }
    }
  }

  #sendByLink(member: OutboxMember, sendId: number, position: Position, bytes: Uint8Array): void {
    const message: LinkMessage = {
      member: member.id,
      sendId,
      priorityIndex: position.priorityIndex,
      isRoomWide: position.kind === 'roomWide',
      after: position.kind === 'roomWide' ? position.number - 1 : position.after,
      serial: ++this.#lastSerial,
      bytes: bytes.length,
    }

    addPending(member, message)
    this.#effects.push({ kind: 'sendByLink', message, bytes })
  }

  // ---- outcomes of link messages ----------------------------------------------------------------
  //
  // - `delivered` and `rejected` confirm a message: the member needs nothing more.
  // - `absent` means that the member did not know us yet, and `failed` that no answer came. A copy
  //   with either outcome goes to the log, as does one that takes too long.
  //
  // The caller of an addressed send learns its outcome from the link itself, and not from here.

  #onLinkSettled(sent: LinkMessage, outcome: LinkOutcome): void {
    // `after` is the number of the preceding room-wide message, so a copy's own is one higher.
    const { retained } = this.#sequence(sent.priorityIndex)
    const original = sent.isRoomWide ? retained.get(sent.after + 1) : undefined

    // A room-wide send succeeds with its first acknowledgement, because the other members will
    // either get the message or be told that they missed it. Late in closing we can no longer tell
    // them, so the send then succeeds only if all the others have confirmed the message too.
    const isDelivered = outcome === 'delivered'
    if (isDelivered && (this.#canSendLossNotice || !othersMayLack(original, sent.member))) {
      this.#settleOnce(sent.sendId, 'member')
    }

    const member = this.#members.get(sent.member)
    if (member === undefined || !removePending(member, sent)) {
      return
    }

    if (outcome !== 'failed') {
      markAnswered(member, sent)
      this.#extendAckDeadline(member)
    }

    // Every addressed message carries the member's alias, so our frames can use that from now on.
    if (isDelivered && !sent.isRoomWide) {
      member.knowsAlias = true
    }

    if (original !== undefined) {
      this.#onCopySettled(original, member, outcome)
    }
  }

  #onCopySettled(message: RetainedMessage, member: OutboxMember, outcome: LinkOutcome): void {
    if (outcome === 'failed' || outcome === 'absent') {
      message.unconfirmed.set(member, 'failed')
      markDue(this.#sequence(message.priorityIndex), message.number)
    } else {
      message.unconfirmed.delete(member)
      this.#releaseIfConfirmed(message)
    }
  }

  /** An answer shows that the link is moving, so the member gets more time for the next one. */
  #extendAckDeadline(member: OutboxMember): void {
    if (member.pendingBytes === 0) {
      this.#ackDeadlines.delete(member)
    } else if (this.#ackDeadlines.has(member)) {
      this.#ackDeadlines.set(member, this.#nowMs + ACKNOWLEDGE_WITHIN_MS)
    }
  }

  /** Drops a copied message once no member is left that could need it. */
  #releaseIfConfirmed(message: RetainedMessage): void {
    if (isCopiedToAll(message) && message.unconfirmed.size === 0) {
      // The send is still unsettled only if every member has rejected the message or left.
      const isEmpty = this.#isOnline && this.#members.size === 0
      this.#settleOnce(message.sendId, isEmpty ? 'empty' : 'unreachable')
      this.#release(message)
    }
  }

  #handleTimeouts(): void {
    if (this.#lossNoticesAtMs <= this.#nowMs) {
      this.#lossNoticesAtMs = NEVER
      this.#canSendLossNotice = false
      this.#sendLossNotices()
    }

    for (const [member, atMs] of this.#ackDeadlines) {
      if (atMs > this.#nowMs) {
        continue
      }

      this.#ackDeadlines.delete(member)

      // The member is slow or unreachable, so the copies that it lacks go to the log too.
      for (const [index, { pending, copiedNumber }] of member.sequences.entries()) {
        if (pending.size > 0) {
          markDue(this.#sequence(index), copiedNumber)
        }
      }
    }
  }

  // ---- the log, and closing ---------------------------------------------------------------------

  #confirmAppend(id: number): void {
    const attempt = this.#logWriter.attempt(id)
    if (attempt === undefined) {
      return
    }

    // A frame with only the message's number does not deliver it, so the copies decide the outcome.
    const { message, hasData } = attempt
    if (hasData) {
      this.#settleOnce(message.sendId, 'edge')
    } else if (!hasPendingCopy(message)) {
      this.#settleOnce(message.sendId, 'unreachable')
    }

    this.#release(message)
  }

  /** Our links are about to close, so everything that a member may still lack goes to the log. */
  #beginClosing(): void {
    this.#lossNoticesAtMs = this.#nowMs + CLOSING_PATIENCE_MS

    for (const sequence of this.#sequences) {
      markDue(sequence, sequence.lastNumber)
    }
  }

  /**
   * Called late in closing. For each sequence, sends a loss notice for the newest message that is
   * not on its way to the log. A message whose caller is still waiting is passed over, because that
   * caller can be told of the failure instead.
   */
  #sendLossNotices(): void {
    for (const { retained } of this.#sequences) {
      const lost = [...retained.values()].findLast((message) => {
        const isCallerWaiting = this.#unsettledSends.has(message.sendId)
        return !isCallerWaiting && !this.#logWriter.isOnItsWay(message)
      })

      if (lost !== undefined) {
        this.#effects.push({
          kind: 'reportLoss',
          priorityIndex: lost.priorityIndex,
          number: lost.number,
        })
      }
    }
  }

  // ---- bookkeeping ------------------------------------------------------------------------------

  /** Stops retaining a message. */
  #release(message: RetainedMessage): void {
    this.#logWriter.endAttempt(message)
    this.#sequence(message.priorityIndex).retained.delete(message.number)
  }

  /** Reports the outcome of a send, unless it has one already or was cancelled. */
  #settleOnce(sendId: number, outcome: SendOutcome): void {
    if (this.#unsettledSends.has(sendId)) {
      this.#effects.push({ kind: 'settled', sendId, outcome })
    }

    this.#forgetSend(sendId)
  }

  #forgetSend(sendId: number): void {
    if (this.#unsettledSends.get(sendId)?.route === 'log') {
      this.#awaitingEdgeCount--
    }

    this.#unsettledSends.delete(sendId)
  }

  #sequence(index: number): OutgoingSequence {
    return this.#sequences[index] as OutgoingSequence
  }
}

/** `frameBytes` is the space that the message would need in a frame of the log. */
function chooseRoute(members: readonly OutboxMember[], frameBytes: number): MessageRoute {
  if (frameBytes > FRAME_DATA_BYTES_MAX) {
    return 'copiesOnly'
  }

  if (members.length >= SMALL_ROOM_PEERS_MAX) {
    return 'log'
  }

  const hasBacklog = members.some(({ pendingBytes }) => pendingBytes > BACKLOG_BYTES_MAX)
  return hasBacklog ? 'copiesOnly' : 'copies'
}
