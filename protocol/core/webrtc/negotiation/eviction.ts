// Decides whose direct connection gives way when a client has as many as it can keep.

import { MINUTE_MS } from '../../base/units.ts'

/** A link is idle after this time without use, so no connection changes hands more often. */
const IDLE_MS = MINUTE_MS

export interface LinkUse {
  readonly isInAppRoom: boolean
  /** True if a relay reaches the peer. */
  readonly canSignal: boolean
  /** When the application's data last went either way, or a direct connection was begun. */
  usedAtMs: number
  /** When its direct connection last gave way to that of another link. */
  evictedAtMs: number
}

export interface LinkNeeds<Link> {
  isHeld(link: Link): boolean
  hasStreams(link: Link): boolean
}

/**
 * Returns the link whose connection the newcomer may take, if there is one. Peers that have left
 * the application's rooms go first, and then the member that has been idle the longest.
 */
export function findEvictable<Link extends LinkUse>(
  newcomer: Link,
  connected: readonly Link[],
  needs: LinkNeeds<Link>,
  nowMs: number,
): Link | undefined {
  const isIdle = (link: Link) =>
    nowMs >= link.usedAtMs + IDLE_MS && !needs.isHeld(link) && !needs.hasStreams(link)

  // An evicted peer takes its connection for broken, and offers another. If that evicted the next
  // idle link, all of them would reconnect in turn.
  const isOnlyReconnecting = nowMs < newcomer.evictedAtMs + IDLE_MS && isIdle(newcomer)
  if (!newcomer.isInAppRoom || isOnlyReconnecting) {
    return undefined
  }

  const formerMembers = connected.filter((link) => !link.isInAppRoom && !needs.hasStreams(link))

  // A member that no relay reaches would be cut off.
  const [longestIdle] = connected
    .filter((link) => link.canSignal && isIdle(link))
    .sort((a, b) => a.usedAtMs - b.usedAtMs)

  // A former member that a feature holds is the last resort.
  return formerMembers.find((link) => !needs.isHeld(link)) ?? longestIdle ?? formerMembers[0]
}
