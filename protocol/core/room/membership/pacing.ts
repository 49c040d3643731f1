// Decides how often we send *updates*, which are changes of our presence and unreliable broadcasts.
//
// In a small room they travel over links (connections between two peers), and only the display's
// refresh rate limits them. In a large room the edge forwards them, so one update causes one
// *delivery* to each member. The members that are sending at the moment share the room's limits: a
// lone cursor is fast, and many cursors slow each other down.

import { NEVER } from '../../base/units.ts'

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
export class LinkPacer {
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
