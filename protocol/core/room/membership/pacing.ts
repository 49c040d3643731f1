// Decides how often our presence and our unreliable broadcasts are sent.
//
// In a small room they travel over links, and only the display's refresh rate limits them. In a
// large room the edge forwards each one to every member, so the members that are sending at the
// moment share one budget. A lone cursor is fast, and many cursors slow each other down.

import { NEVER } from '../../base/units.ts'

/** The minimum interval between presence updates, which matches a display refresh rate of 60 Hz. */
const INTERVAL_MIN_MS = 1_000 / 60
/** The interval never exceeds this, however busy the room is. */
const INTERVAL_MAX_MS = 5_000
/** The budget of a room: how many updates the edge forwards per second, to all members together. */
const DELIVERIES_PER_SECOND = 5_000
/** Each member verifies every update, so their number is limited in a smaller room too. */
const UPDATES_PER_SECOND = 250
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
  // How much of the room's budget one update uses, and how much of our own.
  const roomCostMs = 1_000 * Math.max(1 / UPDATES_PER_SECOND, members / DELIVERIES_PER_SECOND)
  const ownCostMs = (1_000 * members) / OWN_DELIVERIES_PER_SECOND

  const senders = otherSenders + 1
  const intervalMs = Math.max(INTERVAL_MIN_MS, ownCostMs, roomCostMs * senders)
  return Math.min(intervalMs, INTERVAL_MAX_MS)
}

/**
 * Paces our presence on links. A cursor can move hundreds of times per second, so changes are
 * coalesced. Most changes travel as datagrams, so that a lost packet delays nothing. The last
 * change is always repeated reliably.
 */
export class LinkPacer {
  /** `unconfirmed` means that the newest state has been sent only as a datagram. */
  #state: 'settled' | 'changed' | 'unconfirmed' = 'settled'
  /** When we last sent our presence in any way, and when we last sent it reliably. */
  #sentAtMs = Number.NEGATIVE_INFINITY
  #reliableAtMs = Number.NEGATIVE_INFINITY

  onChange(): void {
    this.#state = 'changed'
  }

  /** Infinity if there is nothing to send. */
  get dueAtMs(): number {
    if (this.#state === 'changed') {
      return Math.max(0, this.#sentAtMs + INTERVAL_MIN_MS)
    }

    return this.#state === 'unconfirmed' ? this.#reliableAtMs + RELIABLE_INTERVAL_MS : NEVER
  }

  /** Returns how to send the presence now, or undefined if it is not due. */
  take(nowMs: number): 'message' | 'datagram' | undefined {
    if (this.dueAtMs > nowMs) {
      return undefined
    }

    this.#sentAtMs = nowMs

    const isTooSoonForReliable = nowMs < this.#reliableAtMs + RELIABLE_INTERVAL_MS
    if (isTooSoonForReliable) {
      this.#state = 'unconfirmed'
      return 'datagram'
    }

    this.#state = 'settled'
    this.#reliableAtMs = nowMs
    return 'message'
  }
}

/** Admits the unreliable broadcasts of a large room at our share of its budget. */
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
