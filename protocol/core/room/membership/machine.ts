// Membership and presence of one room, as the application sees them. The public `Room` is a view of
// this machine.
//
// The edge decides who is in the room (../client/roster.ts). This machine turns that into the
// events `join`, `update` and `leave`, sends our presence, and holds back messages from senders
// that have not been announced to the application yet.
//
//   (unknown) ─ arrived ─► arriving ─ presence ─► connected ◄─► reconnecting
//                             │                       │              │
//                             └────── departed ───────┴──────────────┴─► left ─► (unknown)
//
// The state `left` exists only after a deliberate leave, because the member's last messages may
// still be on their way over its link.
//
// Each member publishes its presence in the edge's roster, sealed with the room key. In a small
// room it does that rarely, and sends every change over its links. An update carries the whole
// state and an increasing version number, so repeats and reordering are harmless.
//
// Invariants
// 1. A member's events are `join`, any number of `update`s, and `leave`, in that order.
// 2. A member is announced when its presence is known. Every member can read our messages, so one
//    that withholds its presence is announced without it, even if it has left by then.
// 3. Our newest presence reaches the roster eventually, so presence always converges.
// 4. Each held message is released or refused exactly once, and messages from the same sender keep
//    their order.

import { BoundedMap } from '../../base/bounded-map.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { MIB, NEVER } from '../../base/units.ts'
import { DEPARTED_GRACE_MS, STRANGER_WAITS_MS } from '../../link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import type { Rejection } from '../../wire/frame-registry.ts'
import { BroadcastPacer, LinkPacer, sharedIntervalMs } from './pacing.ts'

/**
 * `join()` waits for the presence of the members that are already there. It stops waiting when none
 * of them has answered for this long, which leaves time to ask a second member for the room key.
 */
export const JOIN_PATIENCE_MS = 1_400
/** A member whose presence has not arrived after this time is announced without it. */
export const PRESENCE_WAIT_MS = 10_000
/** The same for a member that has already left, whose last frames may still be being opened. */
const VISITOR_WAIT_MS = 2_000
/**
 * A user is announced at once after this much time in stays for most of which it was not listed.
 * Otherwise it could listen unseen by rejoining. An honest visitor's brief stay is far shorter.
 */
const HIDDEN_MAX_MS = 5_000
/**
 * Minimum interval between updates of the roster in a small room. They serve only newcomers that
 * cannot reach us, and each one wakes the edge.
 */
const SMALL_ROOM_PUBLISH_MS = 30_000
/**
 * How long messages from an unknown sender are held while we are disconnected from the room, since
 * the sender may well be a member. This is shorter than the sender's default timeout, so that the
 * sender's calls fail with the real cause instead of timing out. A longer wait would also hold up
 * the link's later acknowledgements.
 */
export const CUT_OFF_STRANGER_WAITS_MS = 20_000
/** Maximum total size of held messages. Further messages are refused. */
const HELD_BYTES_MAX = 32 * MIB
/** The overhead that is counted for each held message, to cover its bookkeeping. */
const HELD_OVERHEAD_BYTES = 512
/** Maximum number of departed members whose last presence we remember. */
const FORMER_MEMBERS_MAX = 1_000

export type MemberState = 'arriving' | 'connected' | 'reconnecting' | 'left'

interface Arrived {
  readonly kind: 'arrived'
  readonly member: string
  readonly peer: string
  readonly userId?: string | undefined
  readonly isReachable: boolean
  /** False if the member is a guest, or lacks the right to have presence. */
  readonly hasPresence: boolean
}

interface ReceivedPresence {
  readonly kind: 'presence'
  readonly member: string
  readonly version: number
  readonly presence: object
  readonly source: 'link' | 'edge'
}

/** Members are identified by their connection ids. */
export type MembershipInput<Held> =
  | Arrived
  /** A member is about to arrive, so the events of its earlier stay cannot wait any longer. */
  | { readonly kind: 'replacing'; readonly member: string }
  | { readonly kind: 'reachChanged'; readonly member: string; readonly isReachable: boolean }
  | { readonly kind: 'departed'; readonly member: string; readonly hasLeft: boolean }
  /** The member's user, rights or path have changed. */
  | { readonly kind: 'detailsChanged'; readonly member: string }
  /** The member has sent us something, such as a step of a handshake. */
  | { readonly kind: 'heard'; readonly member: string }
  /** We have entered or re-entered the room, and have its roster. */
  | { readonly kind: 'entered' }
  /** Our socket is lost, so we are not notified of new members. */
  | { readonly kind: 'interrupted' }
  | ReceivedPresence
  /** The outcome of a `sendPresence` effect that asked for a reliable message. */
  | { readonly kind: 'presenceSettled'; readonly member: string; readonly isDelivered: boolean }
  /** `otherSenders` counts the members that have recently sent presence or unreliable frames. */
  | { readonly kind: 'ownPresenceChanged'; readonly otherSenders: number }
  /** Our entry in the roster must be sealed with a newer key. */
  | { readonly kind: 'republish' }
  | { readonly kind: 'unreliable'; readonly data: Uint8Array; readonly otherSenders: number }
  /** We are about to send a message over the member's link. */
  | { readonly kind: 'addressing'; readonly member: string }
  /** A message from a sender that is unknown or still arriving. */
  | {
      readonly kind: 'hold'
      readonly member: string
      readonly message: Held
      readonly bytes: number
    }
  /**
   * The host sends this after a batch of inputs, so that presence goes out only once for the whole
   * batch.
   */
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'close' }

export type MembershipEffect<Held> =
  | {
      readonly kind: 'join' | 'update'
      readonly member: string
      readonly state: 'connected' | 'reconnecting'
      readonly presence: object
    }
  /**
   * Nothing more will arrive over the member's link. This effect precedes `leave`, unless the
   * member left deliberately.
   */
  | { readonly kind: 'silenced'; readonly member: string }
  | { readonly kind: 'leave'; readonly member: string }
  /** The last effect for the member. */
  | { readonly kind: 'forgotten'; readonly member: string }
  /** `join()` may resolve. */
  | { readonly kind: 'ready' }
  | { readonly kind: 'sendPresence'; readonly member: string; readonly as: 'datagram' | 'message' }
  | { readonly kind: 'publishPresence' }
  /** An unreliable broadcast goes over the links, goes to the edge as one frame, or is dropped. */
  | { readonly kind: 'sendDatagrams' | 'sendUnreliableFrame'; readonly data: Uint8Array }
  | { readonly kind: 'dropUnreliable' }
  /** The host should process this held message as if it had just arrived. */
  | { readonly kind: 'release'; readonly message: Held }
  | { readonly kind: 'refuse'; readonly message: Held; readonly reason: Rejection }

interface Member {
  readonly id: string
  readonly peer: string
  /** The peer id stands in for a missing user id. */
  readonly userId: string
  /** The period in which it was in the room without being listed. */
  readonly sinceMs: number
  untilMs: number
  state: MemberState
  isReachable: boolean
  /** Presence with a lower version is ignored. */
  nextVersion: number
  presence: object
  /** Set when the member departs. It may still be `arriving` then. */
  departure?: 'left' | 'removed'
  /** Whether we have ever sent it our presence over its link, and whether that is in progress. */
  ourPresence: 'unsent' | 'sending' | 'sent'
}

interface HeldMessages<Held> {
  readonly messages: Held[]
  bytes: number
  /** When we began to wait for the sender to appear in the roster. Infinity if it has appeared. */
  readonly sinceMs: number
}

export class MembershipMachine<Held>
  implements Machine<MembershipInput<Held>, MembershipEffect<Held>>
{
  readonly #members = new Map<string, Member>()
  /** The number of members that have not departed. */
  #count = 0
  /** Keeps the edge from showing an old presence by making a member leave and join again. */
  readonly #formerVersions = new BoundedMap<string, number>(FORMER_MEMBERS_MAX)
  readonly #hiddenMsByUser = new BoundedMap<string, number>(FORMER_MEMBERS_MAX)
  /** When each `arriving` member is announced, and when each one that has `left` is forgotten. */
  readonly #deadlines = new Map<Member, number>()
  /** The members whose presence `join()` is waiting for. */
  readonly #awaited = new Set<Member>()
  #isReady = false
  #readyAtMs = NEVER
  /** Members that will be sent our presence over their link as soon as that is possible. */
  readonly #presenceDue = new Set<Member>()
  readonly #newMembers = new Set<Member>()
  readonly #held = new Map<string, HeldMessages<Held>>()
  #heldBytes = 0
  readonly #linkPacer = new LinkPacer()
  readonly #broadcastPacer = new BroadcastPacer()
  #otherSenders = 0
  /** Whether the roster lacks our newest presence, and whether members depend on it. */
  #roster: 'current' | 'behind' | 'needed' = 'needed'
  #publishedAtMs = Number.NEGATIVE_INFINITY
  #hasEntered = false
  /** When our socket last entered the room. Infinity while we are disconnected. */
  #enteredAtMs = NEVER
  #nowMs = 0
  #effects: MembershipEffect<Held>[] = []

  stateOf(member: string): MemberState | undefined {
    return this.#members.get(member)?.state
  }

  /** True if the member has arrived and not departed. */
  has(id: string): boolean {
    const member = this.#members.get(id)
    return member !== undefined && member.departure === undefined
  }

  /** True if `join()` is waiting for the member's presence. */
  isAwaited(id: string): boolean {
    return this.#awaited.has(this.#members.get(id) as Member)
  }

  get wakeAtMs(): number | undefined {
    let next = this.#hasEntered
      ? Math.min(this.#readyAtMs, this.#linkPacer.dueAtMs, this.#publishAtMs)
      : NEVER

    for (const atMs of this.#deadlines.values()) {
      next = Math.min(next, atMs)
    }

    for (const held of this.#held.values()) {
      next = Math.min(next, this.#holdEndsAtMs(held))
    }

    return next === NEVER ? undefined : next
  }

  receive(input: MembershipInput<Held>, nowMs: number): readonly MembershipEffect<Held>[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#receive(input)
    this.#checkReady()

    return this.#effects
  }

  #receive(input: MembershipInput<Held>): void {
    switch (input.kind) {
      case 'arrived':
        return this.#arrived(input)
      case 'hold':
        return this.#hold(input.member, input.message, input.bytes + HELD_OVERHEAD_BYTES)
      case 'entered':
        return this.#entered()
      case 'interrupted':
        this.#enteredAtMs = NEVER
        return
      case 'ownPresenceChanged':
        this.#otherSenders = input.otherSenders
        return this.#ownPresenceChanged()
      case 'republish':
        this.#roster = 'needed'
        return
      case 'unreliable':
        return this.#sendUnreliable(input.data, input.otherSenders)
      case 'wake':
        this.#expire()
        return this.#sendPresence()
      case 'endOfTurn':
        return this.#sendPresence()
      case 'close':
        for (const id of this.#held.keys()) {
          this.#endHold(id, 'not-in-room')
        }
        return
    }

    const member = this.#members.get(input.member)
    if (member === undefined || member.state === 'left') {
      return
    }

    switch (input.kind) {
      case 'replacing':
        return member.departure === undefined ? undefined : this.#announce(member)
      case 'reachChanged':
        return this.#reachChanged(member, input.isReachable)
      case 'departed':
        return this.#departed(member, input.hasLeft)
      case 'detailsChanged':
        return this.#update(member)
      case 'heard':
        return this.#heard(member)
      case 'presence':
        return this.#receivePresence(member, input)
      case 'presenceSettled':
        return this.#presenceSettled(member, input.isDelivered)
      case 'addressing':
        // The member holds our message until it has our presence, and it may lack the room key.
        return member.ourPresence === 'unsent' ? this.#sendReliably(member) : undefined
    }
  }

  // ---- joining ----------------------------------------------------------------------------------

  #entered(): void {
    if (!this.#hasEntered) {
      this.#readyAtMs = this.#nowMs + JOIN_PATIENCE_MS
    }

    this.#hasEntered = true
    this.#enteredAtMs = this.#nowMs

    // Members that saw us leave in the meantime take our presence from the roster.
    if (this.#roster === 'behind') {
      this.#roster = 'needed'
    }
  }

  #heard(member: Member): void {
    if (this.#hasEntered && this.#awaited.has(member)) {
      this.#readyAtMs = this.#nowMs + JOIN_PATIENCE_MS
    }
  }

  #checkReady(): void {
    const isOver = this.#awaited.size === 0 || this.#readyAtMs <= this.#nowMs
    if (this.#hasEntered && !this.#isReady && isOver) {
      this.#isReady = true
      this.#readyAtMs = NEVER
      this.#awaited.clear()
      this.#effects.push({ kind: 'ready' })
    }
  }

  // ---- membership -------------------------------------------------------------------------------

  #arrived({ member: id, peer, userId = peer, isReachable, hasPresence }: Arrived): void {
    const earlier = this.#members.get(id)
    if (earlier !== undefined && earlier.departure === undefined) {
      return
    }

    if (earlier !== undefined) {
      this.#deadlines.delete(earlier)
    }

    const member: Member = {
      id,
      peer,
      userId,
      sinceMs: this.#nowMs,
      untilMs: NEVER,
      state: 'arriving',
      isReachable,
      nextVersion: this.#formerVersions.get(peer + id) ?? 0,
      presence: {},
      ourPresence: 'unsent',
    }

    this.#members.set(id, member)
    this.#count++
    this.#newMembers.add(member)

    if (!hasPresence || (this.#hiddenMsByUser.get(userId) ?? 0) >= HIDDEN_MAX_MS) {
      return this.#announce(member)
    }

    if (!this.#hasEntered) {
      this.#awaited.add(member)
    }

    this.#deadlines.set(member, this.#nowMs + PRESENCE_WAIT_MS)
    this.#endHold(id) // The member's presence may be among the held messages.
  }

  #announce(member: Member): void {
    member.untilMs = this.#nowMs
    this.#deadlines.delete(member)
    this.#show(member, 'join')
    this.#endHold(member.id)

    if (member.departure !== undefined) {
      // The held messages are released after these effects, so the member must not be forgotten
      // yet.
      this.#leave(member, true)
    }
  }

  #update(member: Member): void {
    if (member.state !== 'arriving') {
      this.#show(member, 'update')
    }
  }

  #show(member: Member, kind: 'join' | 'update'): void {
    const state = member.isReachable ? 'connected' : 'reconnecting'
    member.state = state
    this.#effects.push({ kind, member: member.id, state, presence: member.presence })
  }

  #reachChanged(member: Member, isReachable: boolean): void {
    if (isReachable !== member.isReachable) {
      member.isReachable = isReachable
      this.#update(member)
    }
  }

  #departed(member: Member, hasLeft: boolean): void {
    if (member.departure !== undefined) {
      return
    }

    member.departure = hasLeft ? 'left' : 'removed'
    this.#count--
    this.#awaited.delete(member)
    this.#newMembers.delete(member)
    this.#presenceDue.delete(member)

    const stayMs = this.#nowMs - member.sinceMs
    if (member.untilMs > member.sinceMs + stayMs / 2) {
      this.#hiddenMsByUser.set(
        member.userId,
        (this.#hiddenMsByUser.get(member.userId) ?? 0) + stayMs,
      )
    }

    if (member.state === 'arriving') {
      const atMs = this.#deadlines.get(member) ?? NEVER
      this.#deadlines.set(member, Math.min(atMs, this.#nowMs + VISITOR_WAIT_MS))
    } else {
      this.#leave(member, hasLeft)
    }
  }

  #leave(member: Member, lingers: boolean): void {
    const { id } = member
    member.state = 'left'
    this.#formerVersions.set(member.peer + id, member.nextVersion - 1)

    if (lingers) {
      const lingerMs = member.departure === 'left' ? DEPARTED_GRACE_MS : 0
      this.#deadlines.set(member, this.#nowMs + lingerMs)
      this.#effects.push({ kind: 'leave', member: id })
    } else {
      this.#forget(member, true)
    }
  }

  #forget(member: Member, emitsLeave: boolean): void {
    const { id } = member
    this.#members.delete(id)
    this.#deadlines.delete(member)

    this.#effects.push({ kind: 'silenced', member: id })

    if (emitsLeave) {
      this.#effects.push({ kind: 'leave', member: id })
    }

    this.#effects.push({ kind: 'forgotten', member: id })
  }

  #expire(): void {
    for (const [member, atMs] of [...this.#deadlines]) {
      if (atMs > this.#nowMs) {
        continue
      }

      if (member.state === 'left') {
        this.#forget(member, false)
      } else {
        this.#awaited.delete(member)
        this.#announce(member)
      }
    }

    for (const [id, held] of this.#held) {
      if (this.#holdEndsAtMs(held) <= this.#nowMs) {
        this.#endHold(id, 'not-in-room')
      }
    }
  }

  // ---- held messages ----------------------------------------------------------------------------

  #hold(id: string, message: Held, bytes: number): void {
    const state = this.stateOf(id)
    if (state !== undefined && state !== 'arriving') {
      this.#effects.push({ kind: 'release', message })
      return
    }

    if (this.#heldBytes + bytes > HELD_BYTES_MAX) {
      this.#effects.push({ kind: 'refuse', message, reason: 'overloaded' })
      return
    }

    const sinceMs = state === undefined ? this.#nowMs : NEVER
    const held = this.#held.get(id) ?? { messages: [], bytes: 0, sinceMs }
    this.#held.set(id, held)
    held.messages.push(message)
    held.bytes += bytes
    this.#heldBytes += bytes
  }

  /**
   * Returns when the held messages will be refused, unless their sender appears in the roster
   * first.
   */
  #holdEndsAtMs({ sinceMs }: HeldMessages<Held>): number {
    const currentSinceMs = Math.max(sinceMs, this.#enteredAtMs)
    return Math.min(currentSinceMs + STRANGER_WAITS_MS, sinceMs + CUT_OFF_STRANGER_WAITS_MS)
  }

  /** Releases the sender's messages, or refuses them if a `reason` is given. */
  #endHold(id: string, reason?: Rejection): void {
    const { messages = [], bytes = 0 } = this.#held.get(id) ?? {}
    this.#held.delete(id)
    this.#heldBytes -= bytes

    for (const message of messages) {
      this.#effects.push(
        reason === undefined ? { kind: 'release', message } : { kind: 'refuse', message, reason },
      )
    }
  }

  // ---- the members' presence --------------------------------------------------------------------

  #receivePresence(member: Member, { version, presence, source }: ReceivedPresence): void {
    // The roster of a small room can be out of date, so `join()` prefers to hear from the member.
    if (source === 'link' || this.isLarge || !member.isReachable) {
      this.#heard(member)
      this.#awaited.delete(member)
    }

    // The member may have refused ours because it did not list us yet.
    if (
      source === 'link' &&
      member.ourPresence === 'unsent' &&
      !this.isLarge &&
      !member.departure
    ) {
      this.#presenceDue.add(member)
    }

    if (version < member.nextVersion) {
      return
    }

    member.nextVersion = version + 1
    member.presence = presence

    if (member.state === 'arriving') {
      this.#announce(member)
    } else {
      this.#update(member)
    }
  }

  // ---- our presence and unreliable broadcasts ---------------------------------------------------

  get isLarge(): boolean {
    return this.#count >= SMALL_ROOM_PEERS_MAX
  }

  get #publishAtMs(): number {
    if (this.#roster === 'current' || this.#enteredAtMs === NEVER) {
      return NEVER
    }

    const isUrgent = this.isLarge || this.#roster === 'needed'
    const intervalMs = isUrgent
      ? sharedIntervalMs(this.#count, this.#otherSenders)
      : SMALL_ROOM_PUBLISH_MS

    return Math.max(0, this.#publishedAtMs + intervalMs)
  }

  #ownPresenceChanged(): void {
    if (this.isLarge) {
      this.#roster = 'needed'
      return
    }

    this.#linkPacer.changed()

    if (this.#roster === 'current') {
      this.#roster = 'behind'
    }
  }

  #sendPresence(): void {
    if (!this.#hasEntered) {
      return
    }

    if (this.#publishAtMs <= this.#nowMs) {
      this.#roster = 'current'
      this.#publishedAtMs = this.#nowMs
      this.#effects.push({ kind: 'publishPresence' })
    }

    for (const member of this.isLarge ? [] : this.#newMembers) {
      if (member.ourPresence === 'unsent') {
        this.#presenceDue.add(member)
      }
    }

    this.#newMembers.clear()

    const change = this.#linkPacer.take(this.#nowMs)
    if (change !== undefined && !this.isLarge) {
      this.#sendChange(change)
    }

    for (const member of this.#presenceDue) {
      if (member.isReachable && member.ourPresence !== 'sending') {
        this.#sendReliably(member)
      }
    }
  }

  #sendChange(as: 'message' | 'datagram'): void {
    for (const member of this.#members.values()) {
      if (member.departure !== undefined) {
        continue
      }

      // While an earlier update is unacknowledged, the next reliable one has to wait.
      const isDatagram = as === 'datagram' || member.ourPresence === 'sending'
      if (isDatagram && member.isReachable) {
        this.#effects.push({ kind: 'sendPresence', member: member.id, as: 'datagram' })
      }

      if (as === 'message') {
        this.#presenceDue.add(member)
      }
    }
  }

  #sendReliably(member: Member): void {
    this.#presenceDue.delete(member)
    member.ourPresence = 'sending'
    this.#effects.push({ kind: 'sendPresence', member: member.id, as: 'message' })
  }

  #presenceSettled(member: Member, isDelivered: boolean): void {
    member.ourPresence = isDelivered ? 'sent' : 'unsent'
    if (!isDelivered && this.#roster === 'behind') {
      this.#roster = 'needed'
    }
  }

  #sendUnreliable(data: Uint8Array, otherSenders: number): void {
    if (!this.isLarge) {
      this.#effects.push({ kind: 'sendDatagrams', data })
      return
    }

    const intervalMs = sharedIntervalMs(this.#count, otherSenders)
    const isAdmitted = this.#broadcastPacer.admits(intervalMs, this.#nowMs)
    this.#effects.push(
      isAdmitted ? { kind: 'sendUnreliableFrame', data } : { kind: 'dropUnreliable' },
    )
  }
}
