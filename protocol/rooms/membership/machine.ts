// Membership and presence of one room, as the application sees them. The public `Room` is a view of
// this machine.
//
// The edge decides who is in the room (../client/roster.ts). This machine turns that into the
// events `join`, `update` and `leave`, and holds back a member's messages until it has *announced*
// that member with `join`. It also paces our presence and our unreliable broadcasts.
//
//   arriving ─ presence or timeout ─► connected ◄─► reconnecting ─ departed ─► left ─► forgotten
//
// A member goes in three steps. It has *departed* when the edge no longer lists it, and has *left*
// when we have emitted its `leave`. We *forget* it once no more messages can come over its link,
// which we report with `linkDrained` and `forgotten`. A member that departs while it is `arriving`
// is still announced, and then leaves at once.
//
// Each member publishes its presence in the edge's roster, and in a small room also over its links
// (pacing.ts). An update carries the whole state and an increasing version number, so repeats
// and reordering are harmless. Reliable messages carry it too, so that they cannot overtake it
// (client/rooms/members.ts).
//
// Invariants
// 1. A member's events are `join`, any number of `update`s, and `leave`, in that order.
// 2. A member is announced when its presence is known. Every member can read our messages, so one
//    that withholds its presence is announced without it, even if it has left by then.
// 3. Our newest presence reaches the roster eventually, so presence always converges.
// 4. Each held message is released or refused exactly once, and messages from the same sender keep
//    their order.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { DEPARTED_GRACE_MS } from '../../core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../core/webrtc/negotiation/limits.ts'
import { HeldMessages } from './held-messages.ts'
import type {
  MemberArrival,
  MemberState,
  MembershipEffect,
  MembershipInput,
  ReceivedPresence,
} from './host-interface.ts'
import { BroadcastPacer, OwnPresence, type PresenceRecipient, sharedIntervalMs } from './pacing.ts'

export type { MembershipEffect, MembershipInput } from './host-interface.ts'

/**
 * The room stops waiting when none of those members has answered for this long. Presence can be
 * encrypted with the room's key, so this leaves time to ask two members in turn for that key.
 */
export const JOIN_PATIENCE_MS = 1_400
/** A member whose presence has not arrived after this time is announced without it. */
export const PRESENCE_WAIT_MS = 10_000
/** The same wait for a member that has already left. We may still be decrypting its last frames. */
const DEPARTED_PRESENCE_WAIT_MS = 2_000
/**
 * A member can read our messages before it is announced, so a user could listen unseen by leaving
 * and rejoining just before each announcement. For each user, we therefore add up the visits that
 * were mostly spent unannounced. Beyond this total, we announce the user as soon as it arrives. An
 * honest visitor stays far below it.
 */
const UNANNOUNCED_MAX_MS = 5_000
/** Maximum number of departed members whose last presence we remember. */
const FORMER_MEMBERS_MAX = 1_000

interface TrackedMember extends PresenceRecipient {
  /** The connection id. */
  readonly id: string
  readonly peer: string
  /** The peer id stands in for a missing user id. */
  readonly userId: string
  readonly arrivedAtMs: number
  /** When we emitted the member's `join`, if we have. */
  announcedAtMs?: number
  /** What the application has been told. */
  state: MemberState
  /** Set once the edge no longer lists the member, which can be before it is announced. */
  departure?: 'deliberate' | 'removed'
  /** Presence with a lower version is ignored. */
  nextVersion: number
  presence: object
}

/** The inputs about one member, apart from those that can precede its arrival. */
type MemberInput = Exclude<
  Extract<MembershipInput<unknown>, { member: string }>,
  { kind: 'arrived' | 'hold' }
>

export class MembershipMachine<Message>
  implements Machine<MembershipInput<Message>, MembershipEffect<Message>>
{
  readonly #members = new Map<string, TrackedMember>()
  /** The number of members that have not departed. */
  #presentCount = 0
  /**
   * The last presence version of each former member, by peer id and connection id. This keeps the
   * edge from showing an old presence by making a member leave and join again.
   */
  readonly #formerVersions = new BoundedMap<string, number>(FORMER_MEMBERS_MAX)
  /** For how long each user has been in the room without being announced (`UNANNOUNCED_MAX_MS`). */
  readonly #unannouncedMsByUser = new BoundedMap<string, number>(FORMER_MEMBERS_MAX)
  /** When each `arriving` member is announced even without its presence. */
  readonly #announceAtMs = new Map<TrackedMember, number>()
  /** When each member that has `left` is forgotten. */
  readonly #forgetAtMs = new Map<TrackedMember, number>()
  /**
   * Delays the room's `ready` until we have the presence of the members that were there before us.
   * It starts when we first enter the room.
   */
  readonly #joinWait = new JoinWait<TrackedMember>()
  readonly #held = new HeldMessages<Message>()
  readonly #ownPresence = new OwnPresence({
    members: this.#members,
    size: () => this.#presentCount,
    emit: (effect) => this.#effects.push(effect),
  })
  readonly #broadcastPacer = new BroadcastPacer()
  /** When our socket last entered the room. Undefined while we are disconnected. */
  #enteredAtMs: number | undefined
  #nowMs = 0
  #effects: MembershipEffect<Message>[] = []

  stateOf(member: string): MemberState | undefined {
    return this.#members.get(member)?.state
  }

  /** True if the member has arrived and not departed. */
  has(id: string): boolean {
    const member = this.#members.get(id)
    return member !== undefined && member.departure === undefined
  }

  /** True if `ready` is waiting for the member's presence. */
  isAwaited(id: string): boolean {
    const member = this.#members.get(id)
    return member !== undefined && this.#joinWait.has(member)
  }

  /**
   * In a large room, presence and unreliable broadcasts travel through the edge, not over links.
   */
  get #isLarge(): boolean {
    return this.#presentCount >= SMALL_ROOM_PEERS_MAX
  }

  get wakeAtMs(): number | undefined {
    let next = Math.min(this.#joinWait.wakeAtMs, this.#held.nextExpiryMs(this.#enteredAtMs))
    if (this.#joinWait.isStarted) {
      next = Math.min(next, this.#ownPresence.dueAtMs)
    }

    for (const atMs of [...this.#announceAtMs.values(), ...this.#forgetAtMs.values()]) {
      next = Math.min(next, atMs)
    }

    return next === NEVER ? undefined : next
  }

  receive(input: MembershipInput<Message>, nowMs: number): readonly MembershipEffect<Message>[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#dispatch(input)

    if (this.#joinWait.tryFinish(nowMs)) {
      this.#effects.push({ kind: 'ready' })
    }

    return this.#effects
  }

  #dispatch(input: MembershipInput<Message>): void {
    switch (input.kind) {
      case 'arrived':
        return this.#onArrived(input)

      case 'hold':
        return this.#hold(input)

      case 'entered':
        this.#enteredAtMs = this.#nowMs
        this.#joinWait.start(this.#nowMs)
        return this.#ownPresence.onConnected()

      case 'interrupted':
        this.#enteredAtMs = undefined
        return this.#ownPresence.onDisconnected()

      case 'ownPresenceChanged':
        return this.#ownPresence.onChange(input.otherSenders)

      case 'sendUnreliable':
        return this.#sendUnreliable(input.data, input.otherSenders)

      case 'wake':
        this.#handleTimeouts()
        return this.#sendDuePresence()

      case 'endOfTurn':
        return this.#sendDuePresence()

      case 'close':
        for (const id of this.#held.senders()) {
          this.#refuseHeld(id)
        }
        return

      default:
        return this.#dispatchForMember(input)
    }
  }

  /** Handles the inputs that concern a known member. They are ignored once it has left. */
  #dispatchForMember(input: MemberInput): void {
    const member = this.#members.get(input.member)
    if (member === undefined || member.state === 'left') {
      return
    }

    switch (input.kind) {
      case 'rejoining':
        // The member departed before we announced it, and is about to join again. We announce its
        // earlier visit now, before the new one replaces it.
        if (member.departure !== undefined) {
          this.#announce(member)
        }
        return

      case 'reachChanged':
        return this.#onReachChanged(member, input.isReachable)

      case 'departed':
        return this.#onDeparted(member, input.isDeliberate)

      case 'detailsChanged':
        return this.#emitUpdate(member)

      case 'signOfLife':
        return this.#joinWait.extend(member, this.#nowMs)

      case 'presence':
        return this.#receivePresence(member, input)

      case 'presenceSettled':
        return this.#ownPresence.onSettled(member, input.isDelivered)
    }
  }

  // ---- membership -------------------------------------------------------------------------------

  #onArrived(arrival: MemberArrival): void {
    const { peer, userId = peer, isReachable, hasPresence } = arrival
    const id = arrival.member

    // A member that has departed is replaced, even if it has not been forgotten yet.
    const earlier = this.#members.get(id)
    if (earlier !== undefined && earlier.departure === undefined) {
      return
    }

    if (earlier !== undefined) {
      this.#announceAtMs.delete(earlier)
      this.#forgetAtMs.delete(earlier)
    }

    const member: TrackedMember = {
      id,
      peer,
      userId,
      arrivedAtMs: this.#nowMs,
      state: 'arriving',
      isReachable,
      nextVersion: this.#formerVersions.get(peer + id) ?? 0,
      presence: {},
      ourPresence: 'unsent',
    }

    this.#members.set(id, member)
    this.#presentCount++
    this.#ownPresence.addMember(member)

    // We do not wait for presence that cannot come, or for a user who has been hiding.
    const unannouncedMs = this.#unannouncedMsByUser.get(userId) ?? 0
    if (!hasPresence || unannouncedMs >= UNANNOUNCED_MAX_MS) {
      return this.#announce(member)
    }

    this.#joinWait.add(member)
    this.#announceAtMs.set(member, this.#nowMs + PRESENCE_WAIT_MS)

    // The member's presence may be among the messages that came before it did, so we release them
    // all. Those that must still wait for its `join` come back to us as `hold` inputs.
    this.#releaseHeld(id)
  }

  #announce(member: TrackedMember): void {
    member.announcedAtMs = this.#nowMs
    this.#announceAtMs.delete(member)
    this.#updateState(member, 'join')
    this.#releaseHeld(member.id)

    if (member.departure !== undefined) {
      // The member left before it was announced. The host has yet to deliver the messages that we
      // have just released, so we emit `leave` now, but forget the member only later.
      this.#leaveAndLinger(member)
    }
  }

  #emitUpdate(member: TrackedMember): void {
    if (member.state !== 'arriving') {
      this.#updateState(member, 'update')
    }
  }

  /** Makes the member `connected` or `reconnecting`, and tells the application. */
  #updateState(member: TrackedMember, kind: 'join' | 'update'): void {
    const state = member.isReachable ? 'connected' : 'reconnecting'
    member.state = state
    this.#effects.push({ kind, member: member.id, state, presence: member.presence })
  }

  #onReachChanged(member: TrackedMember, isReachable: boolean): void {
    if (isReachable !== member.isReachable) {
      member.isReachable = isReachable
      this.#emitUpdate(member)
    }
  }

  #onDeparted(member: TrackedMember, isDeliberate: boolean): void {
    if (member.departure !== undefined) {
      return
    }

    member.departure = isDeliberate ? 'deliberate' : 'removed'
    this.#presentCount--
    this.#joinWait.delete(member)
    this.#ownPresence.removeMember(member)

    this.#recordUnannouncedTime(member)

    if (member.state === 'arriving') {
      // The member was never announced, but it could read our messages. The application must
      // therefore still get its `join` and `leave`, after a short wait for its presence.
      const deadlineMs = this.#announceAtMs.get(member) ?? NEVER
      this.#announceAtMs.set(member, Math.min(deadlineMs, this.#nowMs + DEPARTED_PRESENCE_WAIT_MS))
    } else if (isDeliberate) {
      this.#leaveAndLinger(member)
    } else {
      this.#removeNow(member)
    }
  }

  /** Counts a visit against its user if the member was unannounced for more than half of it. */
  #recordUnannouncedTime({ userId, arrivedAtMs, announcedAtMs }: TrackedMember): void {
    const visitMs = this.#nowMs - arrivedAtMs
    const halfTimeMs = arrivedAtMs + visitMs / 2
    const wasMostlyUnannounced = announcedAtMs === undefined || announcedAtMs > halfTimeMs
    if (wasMostlyUnannounced) {
      const unannouncedMs = this.#unannouncedMsByUser.get(userId) ?? 0
      this.#unannouncedMsByUser.set(userId, unannouncedMs + visitMs)
    }
  }

  /** Emits `leave` now, but forgets the member only once its last messages could have arrived. */
  #leaveAndLinger(member: TrackedMember): void {
    this.#markLeft(member)

    // A member that the edge has removed gets no extra time, and is forgotten at the next wake.
    const lingerMs = member.departure === 'deliberate' ? DEPARTED_GRACE_MS : 0
    this.#forgetAtMs.set(member, this.#nowMs + lingerMs)
    this.#emitFor(member, ['leave'])
  }

  #removeNow(member: TrackedMember): void {
    this.#markLeft(member)
    this.#members.delete(member.id)
    this.#emitFor(member, ['linkDrained', 'leave', 'forgotten'])
  }

  #markLeft(member: TrackedMember): void {
    member.state = 'left'

    // If the member returns, we accept its last presence again, but no older one.
    this.#formerVersions.set(member.peer + member.id, member.nextVersion - 1)
  }

  #forgetLingering(member: TrackedMember): void {
    this.#forgetAtMs.delete(member)
    this.#members.delete(member.id)
    this.#emitFor(member, ['linkDrained', 'forgotten'])
  }

  #emitFor({ id }: TrackedMember, kinds: ('linkDrained' | 'leave' | 'forgotten')[]): void {
    for (const kind of kinds) {
      this.#effects.push({ kind, member: id })
    }
  }

  #handleTimeouts(): void {
    // We forget first, so that a member which is announced and leaves below still lingers.
    for (const [member, atMs] of this.#forgetAtMs) {
      if (atMs <= this.#nowMs) {
        this.#forgetLingering(member)
      }
    }

    for (const [member, atMs] of this.#announceAtMs) {
      if (atMs <= this.#nowMs) {
        this.#joinWait.delete(member)
        this.#announce(member)
      }
    }

    for (const id of this.#held.expiredSenders(this.#enteredAtMs, this.#nowMs)) {
      this.#refuseHeld(id)
    }
  }

  // ---- held messages ----------------------------------------------------------------------------
  //
  // The application must see a member's `join` before any of its messages (held-messages.ts).

  #hold(input: Extract<MembershipInput<Message>, { kind: 'hold' }>): void {
    const { member: id, message, bytes, isOfLaterStay } = input
    const state = isOfLaterStay ? undefined : this.stateOf(id)

    if (state !== undefined && state !== 'arriving') {
      this.#effects.push({ kind: 'release', message })
      return
    }

    if (!this.#held.canHold(bytes)) {
      this.#effects.push({ kind: 'reject', message, reason: 'overloaded' })
      return
    }

    // An arriving member is always announced in the end, so its messages never expire.
    const unlistedSinceMs = state === undefined ? this.#nowMs : undefined
    this.#held.add(id, message, bytes, unlistedSinceMs)
  }

  #releaseHeld(sender: string): void {
    for (const message of this.#held.remove(sender)) {
      this.#effects.push({ kind: 'release', message })
    }
  }

  #refuseHeld(sender: string): void {
    for (const message of this.#held.remove(sender)) {
      this.#effects.push({ kind: 'reject', message, reason: 'not-in-room' })
    }
  }

  // ---- the members' presence --------------------------------------------------------------------

  #receivePresence(member: TrackedMember, { version, presence, source }: ReceivedPresence): void {
    // In a small room, presence from the roster can be out of date. `ready` therefore keeps
    // waiting for the presence from the member's link, unless the member cannot be reached.
    const isFreshestAvailable = source === 'link' || this.#isLarge || !member.isReachable
    if (isFreshestAvailable) {
      // An answer gives the remaining members more time, and ends the wait for this one.
      this.#joinWait.extend(member, this.#nowMs)
      this.#joinWait.delete(member)
    }

    if (source === 'link') {
      this.#ownPresence.onLinkPresence(member)
    }

    if (version < member.nextVersion) {
      return
    }

    member.nextVersion = version + 1
    member.presence = presence

    if (member.state === 'arriving') {
      this.#announce(member)
    } else {
      this.#emitUpdate(member)
    }
  }

  // ---- our presence and unreliable broadcasts ---------------------------------------------------

  /** Nothing is sent before we first enter the room. */
  #sendDuePresence(): void {
    if (this.#joinWait.isStarted) {
      this.#ownPresence.sendDue(this.#nowMs)
    }
  }

  #sendUnreliable(data: Uint8Array, otherSenders: number): void {
    if (!this.#isLarge) {
      this.#effects.push({ kind: 'sendDatagrams', data })
      return
    }

    const intervalMs = sharedIntervalMs(this.#presentCount, otherSenders)
    const isAdmitted = this.#broadcastPacer.tryAdmit(intervalMs, this.#nowMs)
    this.#effects.push(
      isAdmitted ? { kind: 'sendUnreliableFrame', data } : { kind: 'dropUnreliable' },
    )
  }
}

/**
 * Decides when a room is ready: once we have the presence of the members that were there before us,
 * or when they have been silent for too long.
 */
class JoinWait<Member> {
  /** The members whose presence we are waiting for. */
  readonly #awaited = new Set<Member>()
  #state: 'entering' | 'waiting' | 'ready' = 'entering'
  #endsAtMs = NEVER

  /** False until we first enter the room. */
  get isStarted(): boolean {
    return this.#state !== 'entering'
  }

  get wakeAtMs(): number {
    return this.#endsAtMs
  }

  has(member: Member): boolean {
    return this.#awaited.has(member)
  }

  /** Waits for a member that was there before us. One that arrives after we entered is ignored. */
  add(member: Member): void {
    const wasHereBeforeUs = !this.isStarted
    if (wasHereBeforeUs) {
      this.#awaited.add(member)
    }
  }

  delete(member: Member): void {
    this.#awaited.delete(member)
  }

  /** Call this on entering the room. Only the first time counts. */
  start(nowMs: number): void {
    if (!this.isStarted) {
      this.#state = 'waiting'
      this.#endsAtMs = nowMs + JOIN_PATIENCE_MS
    }
  }

  /** Call this on a sign of life. We keep waiting as long as the awaited members show any. */
  extend(member: Member, nowMs: number): void {
    if (this.#state === 'waiting' && this.has(member)) {
      this.#endsAtMs = nowMs + JOIN_PATIENCE_MS
    }
  }

  /** Ends the wait if it is over. Returns true that one time. */
  tryFinish(nowMs: number): boolean {
    const isOver = this.#awaited.size === 0 || this.#endsAtMs <= nowMs
    if (this.#state !== 'waiting' || !isOver) {
      return false
    }

    this.#state = 'ready'
    this.#endsAtMs = NEVER
    this.#awaited.clear()

    return true
  }
}
