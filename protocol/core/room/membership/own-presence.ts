// Decides when our own presence is sent, and by which way. machine.ts reports the changes, and
// calls `sendDue` after each batch of inputs and on a timer. pacing.ts sets the rates.
//
// In a small room, changes go over our links to the members: as a reliable message a few times per
// second, and as unreliable datagrams in between. We write our presence into the edge's *roster*
// (its list of members) only rarely, for those that our links cannot reach. In a large room, the
// roster is the only way.

import { NEVER } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import type { MembershipEffect } from './host-interface.ts'
import { LinkPacer, sharedIntervalMs } from './pacing.ts'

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
