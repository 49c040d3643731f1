// Membership and presence of one room, as the application sees them. The public `Room` is a view of
// this machine.
//
// The roster (../client/roster.ts) reports who arrives, how each member can be reached, and who is
// gone. This machine turns that into the events `join`, `update` and `leave`, exchanges presence
// with the other members, and holds back messages from senders that have not been announced to the
// application yet.
//
//   (unknown) ─ arrived ─► arriving ─ presence, or 3 s ─► connected ◄─► reconnecting
//                             │                               │              │
//                             └────────────── departed ───────┴──────────────┴─► left ─► (unknown)
//
// Members that were in the room before us skip `arriving`. The state `left` exists only after a
// deliberate leave, because the member's last messages may still be on their way.
//
// In a small room, presence travels over the links. A large room would need too many links for
// that, so each member publishes its presence in the edge's roster instead. Every presence update
// carries the whole state and an increasing version number, so repeats and reordering are harmless.
//
// Invariants
// 1. A member's events are `join` (or `listed`), any number of `update`s, and `leave`, in that
//    order.
// 2. Each member has at most one deadline, whose meaning depends on its state. A change of state
//    replaces the deadline.
// 3. We keep retrying until each member has our newest presence and has sent us its own, so
//    presence always converges.
// 4. Each held message is released or refused exactly once, and messages from the same sender keep
//    their order.

import type { Machine } from '../../base/machine-interface.ts'
import { MIB, NEVER } from '../../base/units.ts'
import { DEPARTED_GRACE_MS, STRANGER_WAITS_MS } from '../../link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import type { Rejection } from '../../wire/frame-registry.ts'

/** The minimum interval between presence updates, which matches a display refresh rate of 60 Hz. */
const INTERVAL_MS = 1_000 / 60
/**
 * Target limit on presence updates forwarded by the edge per second, when all members of a large
 * room update at once.
 */
const DELIVERIES_PER_SECOND = 5_000
/** The maximum interval between presence updates, however large the room is. */
const INTERVAL_MAX_MS = 2_000
/** Minimum interval between presence updates that are sent reliably. */
const RELIABLE_INTERVAL_MS = 250

/**
 * Decides when changes to our own presence are sent. A cursor can move hundreds of times per
 * second, so changes are coalesced. Most changes travel as datagrams, so that a lost packet delays
 * nothing. The last change is always repeated reliably.
 */
class PresencePacer {
  /** `unconfirmed` means that the newest state has been sent only as a datagram. */
  #state: 'settled' | 'changed' | 'unconfirmed' = 'settled'
  #sentAtMs = Number.NEGATIVE_INFINITY
  #reliableAtMs = Number.NEGATIVE_INFINITY

  changed(): void {
    this.#state = 'changed'
  }

  /**
   * `audience` is the number of members to whom the edge forwards each change. Returns Infinity if
   * there is nothing to send.
   */
  dueAtMs(audience: number): number {
    if (this.#state === 'settled') return Number.POSITIVE_INFINITY
    if (this.#state === 'unconfirmed') return this.#reliableAtMs + RELIABLE_INTERVAL_MS
    const forwardingMs = (audience ** 2 * 1_000) / DELIVERIES_PER_SECOND
    return Math.max(
      0,
      this.#sentAtMs + Math.min(Math.max(INTERVAL_MS, forwardingMs), INTERVAL_MAX_MS),
    )
  }

  /** Returns how to send the presence now, or undefined if it is not due. */
  take(
    audience: number,
    nowMs: number,
  ): { readonly isNew: boolean; readonly isReliable: boolean } | undefined {
    if (this.dueAtMs(audience) > nowMs) return undefined
    const isNew = this.#state === 'changed'
    const isReliable = nowMs - this.#reliableAtMs >= RELIABLE_INTERVAL_MS
    this.#state = isReliable ? 'settled' : 'unconfirmed'
    this.#sentAtMs = nowMs
    if (isReliable) this.#reliableAtMs = nowMs
    return { isNew, isReliable }
  }
}

/**
 * A joining member is announced when its presence arrives, or after this timeout, which allows for
 * a slow handshake.
 */
const PRESENCE_WAIT_MS = 3_000
/**
 * Maximum backoff between attempts to exchange presence with a member. The backoff starts at
 * `PRESENCE_WAIT_MS` and doubles each time.
 */
const RETRY_MAX_MS = 60_000
/**
 * Near the size limit of small rooms, members can disagree on whether presence is sent over links
 * or through the roster. In rooms below this size, we therefore also request missing presence over
 * the link, after a delay.
 */
const LATE_REQUEST_MEMBERS_MAX = 2 * SMALL_ROOM_PEERS_MAX
const LATE_REQUEST_MS = 12_000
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

export type MemberState = 'arriving' | 'connected' | 'reconnecting' | 'left'
/**
 * `edge` means that the edge lists the member. `link` means that the edge does not, but our direct
 * link to the member is alive.
 */
export type Reach = 'edge' | 'link' | 'none'

/** Members are identified by their connection ids. */
export type MembershipInput<Held> =
  | { readonly kind: 'arrived' | 'reachChanged'; readonly member: string; readonly reach: Reach }
  | { readonly kind: 'departed'; readonly member: string; readonly hasLeft: boolean }
  /** The member's user, rights or path have changed. */
  | { readonly kind: 'detailsChanged'; readonly member: string }
  /** We have entered or re-entered the room, and have its roster. */
  | { readonly kind: 'entered' }
  /** Our socket is lost, so we are not notified of new members. */
  | { readonly kind: 'interrupted' }
  | ReceivedPresence
  /**
   * Our presence did not reach the member. `isAbsent` is true if it answered that it does not share
   * this room with us.
   */
  | { readonly kind: 'presenceFailed'; readonly member: string; readonly isAbsent: boolean }
  | { readonly kind: 'ownPresenceChanged' }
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

interface ReceivedPresence {
  readonly kind: 'presence'
  readonly member: string
  readonly version: number
  /** Null means that the member has closed the room. */
  readonly presence: object | null
  /** True if the member requests our presence. */
  readonly isRequest: boolean
}

export type MembershipEffect<Held> =
  /** `listed` is a `join` without an event, for a member that was in the room before us. */
  | {
      readonly kind: 'listed' | 'join' | 'update'
      readonly member: string
      readonly state: 'connected' | 'reconnecting'
      readonly presence: object
    }
  /**
   * Nothing more will arrive from the member, so deliver its buffered messages. This effect
   * precedes `leave`, unless the member left deliberately.
   */
  | { readonly kind: 'silenced'; readonly member: string }
  | { readonly kind: 'leave'; readonly member: string }
  /** The last effect for the member. */
  | { readonly kind: 'forgotten'; readonly member: string }
  /** The member left at a time when the edge could not notify us. The roster should remove it. */
  | { readonly kind: 'evict'; readonly member: string }
  | {
      readonly kind: 'sendPresence'
      readonly member: string
      readonly as: 'datagram' | 'message' | 'request'
    }
  | { readonly kind: 'publishPresence' }
  /** The host should process this held message as if it had just arrived. */
  | { readonly kind: 'release'; readonly message: Held }
  | { readonly kind: 'refuse'; readonly message: Held; readonly reason: Rejection }

interface Member {
  readonly id: string
  state: MemberState
  reach: Reach
  /** The version of the member's presence, or -1 until the first one arrives. */
  version: number
  presence: object
  hasSaidGoodbye: boolean
  /** True if we sent our presence when the member arrived. */
  hasOurPresence: boolean
  backoffMs: number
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
  /** The number of members, excluding those in the state `left`. */
  #count = 0
  /**
   * The deadline of each member. When it passes, an `arriving` member is announced, a member that
   * has `left` is forgotten, and any other member is sent our presence again.
   */
  readonly #deadlines = new Map<Member, number>()
  readonly #newMembers = new Set<Member>()
  /** Members that will be sent our presence over their link as soon as they can be reached. */
  readonly #presenceDue = new Set<Member>()
  readonly #held = new Map<string, HeldMessages<Held>>()
  #heldBytes = 0
  readonly #pacer = new PresencePacer()
  #hasEntered = false
  /** When our socket last entered the room. Infinity while we are disconnected. */
  #enteredAtMs = NEVER
  #isPublished = false
  #effects: MembershipEffect<Held>[] = []

  stateOf(member: string): MemberState | undefined {
    return this.#members.get(member)?.state
  }

  get wakeAtMs(): number | undefined {
    let next = this.#hasEntered ? this.#pacer.dueAtMs(this.#audience) : NEVER
    for (const atMs of this.#deadlines.values()) next = Math.min(next, atMs)
    for (const held of this.#held.values()) next = Math.min(next, this.#endOf(held))
    return next === NEVER ? undefined : next
  }

  receive(input: MembershipInput<Held>, nowMs: number): readonly MembershipEffect<Held>[] {
    this.#effects = []
    this.#receive(input, nowMs)
    return this.#effects
  }

  #receive(input: MembershipInput<Held>, nowMs: number): void {
    switch (input.kind) {
      case 'arrived':
        return this.#arrived(input.member, input.reach, nowMs)
      case 'hold':
        return this.#hold(input.member, input.message, input.bytes + HELD_OVERHEAD_BYTES, nowMs)
      case 'entered':
        this.#hasEntered = true
        this.#enteredAtMs = nowMs
        return
      case 'interrupted':
        this.#enteredAtMs = NEVER
        return
      case 'ownPresenceChanged':
        return this.#pacer.changed()
      case 'wake':
        this.#expire(nowMs)
        return this.#sendPresence(nowMs)
      case 'endOfTurn':
        return this.#sendPresence(nowMs)
      case 'close':
        for (const id of this.#held.keys()) this.#endHold(id, 'not-in-room')
        return
    }
    const member = this.#members.get(input.member)
    if (member === undefined || member.state === 'left') return
    switch (input.kind) {
      case 'reachChanged':
        return this.#reachChanged(member, input.reach)
      case 'departed':
        return this.#departed(member, input.hasLeft, nowMs)
      case 'detailsChanged':
        return this.#update(member)
      case 'presence':
        return this.#presence(member, input)
      case 'presenceFailed':
        if (input.isAbsent && member.reach === 'link')
          this.#effects.push({ kind: 'evict', member: member.id })
        return this.#retryLater(member, nowMs)
    }
  }

  // ---- membership -------------------------------------------------------------------------------

  #arrived(id: string, reach: Reach, nowMs: number): void {
    const known = this.#members.get(id)
    if (known !== undefined && known.state !== 'left') return
    if (known !== undefined) this.#deadlines.delete(known)
    const member: Member = {
      id,
      state: 'arriving',
      reach,
      version: -1,
      presence: {},
      hasSaidGoodbye: false,
      hasOurPresence: false,
      backoffMs: PRESENCE_WAIT_MS,
    }
    this.#members.set(id, member)
    this.#count++
    this.#newMembers.add(member)
    if (!this.#hasEntered) return this.#announce(member, 'listed')
    this.#deadlines.set(member, nowMs + PRESENCE_WAIT_MS)
    this.#endHold(id) // The member's presence may be among the held messages.
  }

  #announce(member: Member, kind: 'listed' | 'join'): void {
    this.#deadlines.delete(member)
    this.#show(member, kind)
    this.#endHold(member.id)
  }

  #update(member: Member): void {
    if (member.state !== 'arriving') this.#show(member, 'update')
  }

  #show(member: Member, kind: 'listed' | 'join' | 'update'): void {
    const state = member.reach === 'none' ? 'reconnecting' : 'connected'
    member.state = state
    this.#effects.push({ kind, member: member.id, state, presence: member.presence })
  }

  #reachChanged(member: Member, reach: Reach): void {
    const before = member.reach
    if (reach === before) return
    member.reach = reach
    if (member.hasSaidGoodbye && reach !== 'edge')
      return void this.#effects.push({ kind: 'evict', member: member.id })
    // Without the edge, the member cannot read our presence from the roster. Its response over the
    // link also shows whether it still considers us a member.
    if (reach === 'link') this.#presenceDue.add(member)
    if (reach === 'none' || before === 'none') this.#update(member)
  }

  #departed(member: Member, hasLeft: boolean, nowMs: number): void {
    // A member that leaves immediately still gets a `join` event first. The member may have sent
    // messages that were lost, and its `leave` event is then the only sign of the loss.
    if (member.state === 'arriving' && hasLeft) this.#announce(member, 'join')
    const wasAnnounced = member.state !== 'arriving'
    member.state = 'left'
    this.#count--
    this.#newMembers.delete(member)
    this.#presenceDue.delete(member)
    if (!hasLeft || !wasAnnounced) return this.#forget(member, wasAnnounced)
    this.#deadlines.set(member, nowMs + DEPARTED_GRACE_MS)
    this.#effects.push({ kind: 'leave', member: member.id })
  }

  #forget(member: Member, emitsLeave = false): void {
    this.#members.delete(member.id)
    this.#deadlines.delete(member)
    this.#endHold(member.id, 'not-in-room')
    this.#effects.push({ kind: 'silenced', member: member.id })
    if (emitsLeave) this.#effects.push({ kind: 'leave', member: member.id })
    this.#effects.push({ kind: 'forgotten', member: member.id })
  }

  #expire(nowMs: number): void {
    for (const [member, atMs] of [...this.#deadlines]) {
      if (atMs > nowMs) continue
      this.#deadlines.delete(member)
      if (member.state === 'left') this.#forget(member)
      else if (member.state === 'arriving' && this.#isLarge) {
        this.#announce(member, 'join')
        this.#requestLater(member, nowMs)
      } else {
        if (member.state === 'arriving') this.#announce(member, 'join')
        this.#presenceDue.add(member)
      }
    }
    for (const [id, held] of this.#held)
      if (this.#endOf(held) <= nowMs) this.#endHold(id, 'not-in-room')
  }

  // ---- held messages ----------------------------------------------------------------------------

  #hold(id: string, message: Held, bytes: number, nowMs: number): void {
    const state = this.stateOf(id)
    if (state !== undefined && state !== 'arriving')
      return void this.#effects.push({ kind: 'release', message })
    if (this.#heldBytes + bytes > HELD_BYTES_MAX)
      return void this.#effects.push({ kind: 'refuse', message, reason: 'overloaded' })
    const sinceMs = state === undefined ? nowMs : NEVER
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
  #endOf({ sinceMs }: HeldMessages<Held>): number {
    const currentSinceMs = Math.max(sinceMs, this.#enteredAtMs)
    return Math.min(currentSinceMs + STRANGER_WAITS_MS, sinceMs + CUT_OFF_STRANGER_WAITS_MS)
  }

  /** Releases the sender's messages, or refuses them if a `reason` is given. */
  #endHold(id: string, reason?: Rejection): void {
    const { messages = [], bytes = 0 } = this.#held.get(id) ?? {}
    this.#held.delete(id)
    this.#heldBytes -= bytes
    for (const message of messages)
      this.#effects.push(
        reason === undefined ? { kind: 'release', message } : { kind: 'refuse', message, reason },
      )
  }

  // ---- presence ---------------------------------------------------------------------------------

  get #isLarge(): boolean {
    return this.#count >= SMALL_ROOM_PEERS_MAX
  }

  /** The number of members to whom the edge forwards each change of our presence. */
  get #audience(): number {
    return this.#isLarge ? this.#count : 0
  }

  #presence(member: Member, { version, presence, isRequest }: ReceivedPresence): void {
    const isFirst = member.version < 0
    // Two members send each other their initial presence at the same time, so the presence that we
    // have already sent answers the member's first request.
    if (isRequest && !(isFirst && member.hasOurPresence)) this.#presenceDue.add(member)
    if (version <= member.version) return
    member.version = version
    member.hasSaidGoodbye = presence === null
    if (presence === null) {
      if (member.reach !== 'edge') this.#effects.push({ kind: 'evict', member: member.id })
      return
    }
    member.presence = presence
    // Our initial presence was not delivered or never sent, so the member still needs it.
    if (isFirst && member.hasOurPresence === false && !this.#isLarge) this.#presenceDue.add(member)
    if (isFirst) this.#deadlines.delete(member)
    if (member.state === 'arriving') this.#announce(member, 'join')
    else if (!isFirst || Object.keys(presence).length > 0) this.#update(member)
  }

  #retryLater(member: Member, nowMs: number): void {
    member.hasOurPresence = false
    this.#setRetry(member, nowMs)
  }

  #setRetry(member: Member, nowMs: number): void {
    if (this.#deadlines.has(member)) return
    this.#deadlines.set(member, nowMs + member.backoffMs)
    member.backoffMs = Math.min(2 * member.backoffMs, RETRY_MAX_MS)
  }

  #requestLater(member: Member, nowMs: number): void {
    const isNeeded =
      member.version < 0 && this.#count < LATE_REQUEST_MEMBERS_MAX && !this.#deadlines.has(member)
    if (isNeeded) this.#deadlines.set(member, nowMs + LATE_REQUEST_MS)
  }

  #sendPresence(nowMs: number): void {
    if (!this.#hasEntered) return
    const isLarge = this.#isLarge
    for (const member of this.#newMembers) {
      member.hasOurPresence = !isLarge
      if (isLarge) this.#requestLater(member, nowMs)
      else this.#presenceDue.add(member)
    }
    this.#newMembers.clear()
    const change = this.#pacer.take(this.#audience, nowMs)
    if (isLarge && (change?.isNew || !this.#isPublished))
      this.#effects.push({ kind: 'publishPresence' })
    this.#isPublished = isLarge
    if (change !== undefined) this.#sendChange(change.isReliable)
    for (const member of this.#presenceDue) {
      if (member.reach === 'none') continue
      this.#presenceDue.delete(member)
      const lacksTheirs = member.version < 0
      this.#effects.push({
        kind: 'sendPresence',
        member: member.id,
        as: lacksTheirs ? 'request' : 'message',
      })
      if (lacksTheirs) this.#setRetry(member, nowMs)
    }
  }

  #sendChange(isReliable: boolean): void {
    for (const member of this.#members.values()) {
      if (member.state === 'left' || (this.#isLarge && member.reach !== 'link')) continue
      if (isReliable) this.#presenceDue.add(member)
      else if (member.reach !== 'none')
        this.#effects.push({ kind: 'sendPresence', member: member.id, as: 'datagram' })
    }
  }
}
