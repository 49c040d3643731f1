// Judges whether a user's entry hop, the first peer of its private route, can serve it safely. The
// evidence is the status that the hop sends regularly, and the edge's directory of all hops.

import { equalBytes } from '../../../core/base/formats/bytes.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { type Hop, hopsIn } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import { TICK_ENTRIES_MIN, TICK_USERS_MIN } from '../limits.ts'

/** With fewer middle hops to choose from, the entry hop would dictate the route. */
export const MIDDLES_MIN = 2

/** `hops` is our own copy of the directory, and `ownDigest` its hash. */
export function canEntryServeUs(
  status: EntryStatus,
  hops: readonly Hop[],
  ownDigest: Uint8Array,
): boolean {
  return (
    hasEnoughTraffic(status, hops) &&
    offersEnoughMiddles(status, hops) &&
    hasSameDirectory(status, ownDigest)
  )
}

/** Returns the middle hops in the directory that the entry hop reports as reachable. */
export function findReachableMiddles(status: EntryStatus, hops: readonly Hop[]): PeerId[] {
  return hopsIn(hops, 'middle')
    .map(({ id }) => id)
    .filter((id) => status.reachableMiddles.includes(id))
}

/**
 * Hops drop our packets unless they can mix them with those of other users and other entry hops.
 */
function hasEnoughTraffic(status: EntryStatus, hops: readonly Hop[]): boolean {
  const busyEntryHops = hopsIn(hops, 'entry').filter(({ users }) => users >= TICK_USERS_MIN)
  return status.activeUserCount >= TICK_USERS_MIN && busyEntryHops.length >= TICK_ENTRIES_MIN
}

/**
 * We require half of all middle hops, so that a hostile entry hop cannot offer only accomplices.
 */
function offersEnoughMiddles(status: EntryStatus, hops: readonly Hop[]): boolean {
  const middlesNeeded = Math.max(MIDDLES_MIN, hopsIn(hops, 'middle').length / 2)
  return findReachableMiddles(status, hops).length >= middlesNeeded
}

/**
 * An edge that gave us other public keys for the hops than it gives everyone else could recognize
 * our packets.
 */
function hasSameDirectory(status: EntryStatus, ownDigest: Uint8Array): boolean {
  return status.directoryDigests.some((digest) => equalBytes(digest, ownDigest))
}
