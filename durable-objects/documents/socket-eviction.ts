// Chooses which socket to close when a document has as many as it allows, and another one arrives.
// Without this, one member could open them all and lock out the admin.

import type { LogClient } from './log-client.ts'
import type { LogStore } from './log-store.ts'

/**
 * Returns a socket that has not authenticated, or else one of the member who has the most. Returns
 * undefined if no socket should be closed.
 */
export function chooseSocketToEvict(
  clients: ReadonlyMap<WebSocket, LogClient>,
  log: LogStore,
): WebSocket | undefined {
  // A socket gets its member's *slot* in the roster (the list of members) when it authenticates.
  const bySlot = Map.groupBy(clients.keys(), (socket) => clients.get(socket)?.record.slot)
  const unauthenticated = bySlot.get(undefined)
  if (unauthenticated !== undefined) {
    return unauthenticated.at(-1)
  }

  // The users of a document that is shared by password count as one member, and its roster never
  // changes. Their sockets are not evicted, since they would only replace each other.
  const isRosterUnchanged = log.roster.entries.length <= 1
  if (isRosterUnchanged) {
    return undefined
  }

  const [largestGroup] = [...bySlot.values()].sort((a, b) => b.length - a.length)
  return largestGroup?.at(-1)
}
