// Decides when, and by which way, we send *updates*: changes of our presence, and unreliable
// broadcasts. machine.ts reports the changes, and calls `sendDue` after each batch of inputs and on
// a timer.
//
// In a small room, updates travel over our links, and only the display's refresh rate limits them.
// Presence goes as a reliable message a few times per second, and as datagrams in between. We write
// it into the edge's roster only rarely, for the members that our links cannot reach.
//
// In a large room the edge forwards all updates, so each causes one *delivery* to each member. The
// members that are sending at the moment share the room's limits: a lone cursor is fast, and many
// cursors slow each other down.

import { NEVER } from '../../core/base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../core/webrtc/negotiation/limits.ts'
import type { MembershipEffect } from './host-interface.ts'

/** The minimum interval between presence updates, which matches a display refresh rate of 60 Hz. */
const INTERVAL_MIN_MS = 1_000 / 60
/** The interval never exceeds this, however busy the room is. */
const INTERVAL_MAX_MS = 5_000
/** The most deliveries that the edge makes in one room. */
const ROOM_DELIVERIES_PER_SECOND = 5_000
/** The most updates in one room, whatever its size, because each member verifies every update. */
const ROOM_UPDATES_PER_SECOND = 250
/** The most deliveries that one member may cause, so that it can still send reliable messages. */
const OWN_DELIVERIES_PER_SECOND = 3_000
/** Minimum interval between the presence updates that are sent reliably over links. */
const RELIABLE_INTERVAL_MS = 250
/** How many unreliable broadcasts may follow each other at once after a pause. */
const BROADCAST_BURST = 20
/**
 * Minimum interval at which we write our presence into the edge's roster in a small room. Members
 * get it over their links, so the roster serves only newcomers that cannot reach us, and each write
 * wakes the edge.
 */
const SMALL_ROOM_PUBLISH_MS = 30_000

export interface PresenceRecipient {
  readonly id: string
  isReachable: boolean
  /** Set when the member departs, which can be before the application has heard of it. */
  departure?: 'deliberate' | 'removed'
  /** The state of our latest reliable update to the member. A failed one counts as `unsent`. */
  ourPresence: 'unsent' | 'sending' | 'sent'
}

interface Room {
  /** Includes the members that have departed and are not forgotten yet. */
  readonly members: ReadonlyMap<string, PresenceRecipient>
  /** The number of members that have not departed. */
  size(): number
  emit(effect: MembershipEffect<never>): void
}

export class OwnPresence {
  readonly #room: Room
  readonly #linkPacer = new LinkPacer()
  /** Members that will be sent our presence over their link as soon as that is possible. */
  readonly #dueRecipients = new Set<PresenceRecipient>()
  /**
   * The members that have arrived in this batch of inputs. Only at its end do we know whether the
   * room is still small enough to send them our presence over links.
   */
  readonly #newMembers = new Set<PresenceRecipient>()
  /** How many other members have recently sent presence or unreliable frames. */
  #otherSenders = 0
  /**
   * Whether the edge's roster has our newest presence. If not, it is merely `stale` while the
   * members get our presence over their links, and `urgent` if they depend on the roster.
   */
  #rosterState: 'current' | 'stale' | 'urgent' = 'urgent'
  #lastPublishAtMs = Number.NEGATIVE_INFINITY
  #isConnected = false

  constructor(room: Room) {
    this.#room = room
  }

  /** When `sendDue` next has something to send. */
  get dueAtMs(): number {
    return Math.min(this.#linkPacer.dueAtMs, this.#nextPublishAtMs)
  }

  /** Marks our presence as changed. Nothing is sent until `sendDue`. */
  onChange(otherSenders: number): void {
    this.#otherSenders = otherSenders

    if (this.#isLarge) {
      this.#rosterState = 'urgent'
      return
    }

    this.#linkPacer.onChange()

    if (this.#rosterState === 'current') {
      this.#rosterState = 'stale'
    }
  }

  /** Sends our presence wherever it is due: to the roster, to new members, and after a change. */
  sendDue(nowMs: number): void {
    if (this.#nextPublishAtMs <= nowMs) {
      this.#rosterState = 'current'
      this.#lastPublishAtMs = nowMs
      this.#room.emit({ kind: 'publishPresence' })
    }

    for (const member of this.#newMembers) {
      this.#queueIfUnsent(member)
    }

    this.#newMembers.clear()

    const transport = this.#linkPacer.take(nowMs)
    if (transport !== undefined && !this.#isLarge) {
      this.#sendPresenceChange(transport)
    }

    for (const member of this.#dueRecipients) {
      if (member.isReachable && member.ourPresence !== 'sending') {
        this.#sendPresenceReliably(member)
      }
    }
  }

  get #isLarge(): boolean {
    return this.#room.size() >= SMALL_ROOM_PEERS_MAX
  }

  // ---- the members' links -----------------------------------------------------------------------

  addMember(member: PresenceRecipient): void {
    this.#newMembers.add(member)
  }

  removeMember(member: PresenceRecipient): void {
    this.#newMembers.delete(member)
    this.#dueRecipients.delete(member)
  }

  /**
   * The member has sent us its presence, so it knows that we are in the room. It may have refused
   * ours before it knew that, in which case we send it again.
   */
  onLinkPresence(member: PresenceRecipient): void {
    if (member.departure === undefined) {
      this.#queueIfUnsent(member)
    }
  }

  #queueIfUnsent(member: PresenceRecipient): void {
    if (member.ourPresence === 'unsent' && !this.#isLarge) {
      this.#dueRecipients.add(member)
    }
  }

  #sendPresenceChange(transport: 'message' | 'datagram'): void {
    for (const member of this.#room.members.values()) {
      if (member.departure !== undefined) {
        continue
      }

      // Only one reliable update is in flight to a member at a time. While it is unacknowledged, we
      // send this change as a datagram, and the reliable copy follows later.
      const sendsDatagramNow = transport === 'datagram' || member.ourPresence === 'sending'
      if (sendsDatagramNow && member.isReachable) {
        this.#room.emit({ kind: 'sendPresence', member: member.id, as: 'datagram' })
      }

      if (transport === 'message') {
        this.#dueRecipients.add(member)
      }
    }
  }

  #sendPresenceReliably(member: PresenceRecipient): void {
    this.#dueRecipients.delete(member)
    member.ourPresence = 'sending'
    this.#room.emit({ kind: 'sendPresence', member: member.id, as: 'message' })
  }

  /** Handles the outcome of a reliable update. */
  onSettled(member: PresenceRecipient, isDelivered: boolean): void {
    member.ourPresence = isDelivered ? 'sent' : 'unsent'

    // A member that our link cannot reach depends on the roster for our presence.
    if (!isDelivered && this.#rosterState === 'stale') {
      this.#rosterState = 'urgent'
    }
  }

  // ---- the edge's roster ------------------------------------------------------------------------

  onConnected(): void {
    this.#isConnected = true

    // While we were disconnected, the others may have seen us leave. They then take our presence
    // from the roster when we return, so the roster must be up to date.
    if (this.#rosterState === 'stale') {
      this.#rosterState = 'urgent'
    }
  }

  onDisconnected(): void {
    this.#isConnected = false
  }

  /** When we next write our presence into the edge's roster. */
  get #nextPublishAtMs(): number {
    if (this.#rosterState === 'current' || !this.#isConnected) {
      return NEVER
    }

    const isUrgent = this.#isLarge || this.#rosterState === 'urgent'
    const intervalMs = isUrgent
      ? sharedIntervalMs(this.#room.size(), this.#otherSenders)
      : SMALL_ROOM_PUBLISH_MS

    // Before the first write, the sum is minus infinity. 0 also means at once, and is a valid time.
    return Math.max(0, this.#lastPublishAtMs + intervalMs)
  }
}

/**
 * Returns the interval between our updates in a large room. `otherSenders` counts the members that
 * have recently sent presence or an unreliable broadcast.
 */
export function sharedIntervalMs(members: number, otherSenders: number): number {
  // The shortest interval between any two updates in the room that respects both of its limits.
  const roomIntervalMs =
    1_000 * Math.max(1 / ROOM_UPDATES_PER_SECOND, members / ROOM_DELIVERIES_PER_SECOND)
  // The shortest interval between two of our updates that respects the limit for one member.
  const ownIntervalMs = (1_000 * members) / OWN_DELIVERIES_PER_SECOND

  // The senders take turns, so each of them gets one update in `roomIntervalMs * senders`.
  const senders = otherSenders + 1
  const intervalMs = Math.max(INTERVAL_MIN_MS, ownIntervalMs, roomIntervalMs * senders)
  return Math.min(intervalMs, INTERVAL_MAX_MS)
}

/**
 * Paces our presence on links. A cursor can move hundreds of times per second, so changes are
 * coalesced. Most changes travel as datagrams, so that a lost packet delays nothing. The last
 * change is always repeated reliably.
 */
class LinkPacer {
  /** `datagram` means that it was sent only unreliably so far, so it has to be repeated. */
  #newestChange: 'unsent' | 'datagram' | 'sent' = 'sent'
  /** When we last sent our presence in any way, and when we last sent it reliably. */
  #sentAtMs = Number.NEGATIVE_INFINITY
  #reliableAtMs = Number.NEGATIVE_INFINITY

  onChange(): void {
    this.#newestChange = 'unsent'
  }

  /** Infinity if there is nothing to send. */
  get dueAtMs(): number {
    if (this.#newestChange === 'unsent') {
      return Math.max(0, this.#sentAtMs + INTERVAL_MIN_MS)
    }

    return this.#newestChange === 'datagram' ? this.#reliableAtMs + RELIABLE_INTERVAL_MS : NEVER
  }

  /** Returns how to send the presence now (a `message` is reliable), or undefined if not due. */
  take(nowMs: number): 'message' | 'datagram' | undefined {
    if (this.dueAtMs > nowMs) {
      return undefined
    }

    this.#sentAtMs = nowMs

    const isTooSoonForReliable = nowMs < this.#reliableAtMs + RELIABLE_INTERVAL_MS
    if (isTooSoonForReliable) {
      this.#newestChange = 'datagram'
      return 'datagram'
    }

    this.#newestChange = 'sent'
    this.#reliableAtMs = nowMs
    return 'message'
  }
}

/** Admits the unreliable broadcasts of a large room at our share of its limits. */
export class BroadcastPacer {
  /** When the broadcasts so far would have been sent if they had been evenly spaced. */
  #scheduledUntilMs = Number.NEGATIVE_INFINITY

  /** Returns true, and counts the broadcast, unless we are a whole burst ahead of our rate. */
  tryAdmit(intervalMs: number, nowMs: number): boolean {
    if (this.#scheduledUntilMs >= nowMs + BROADCAST_BURST * intervalMs) {
      return false
    }

    this.#scheduledUntilMs = Math.max(this.#scheduledUntilMs, nowMs) + intervalMs
    return true
  }
}
