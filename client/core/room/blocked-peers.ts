// Manages the peers that the application has blocked. With a persistent identity, the list is
// stored and survives a reload.

import { checkPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { ClientFeatures } from '../client-features.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'
import type { RoomRegistry } from './room-registry.ts'

/** Each storage key consists of this prefix and the id of a blocked peer. */
export const BLOCKED_PREFIX = 'blocked/'

interface BlockingClient {
  readonly parts: ClientParts
  readonly links: Links
  readonly features: ClientFeatures | undefined
  readonly rooms: RoomRegistry
}

export async function block(
  client: BlockingClient,
  peer: string,
  isBlocked: boolean,
): Promise<void> {
  checkPeerId(peer)
  setBlocked(client, peer, isBlocked)

  // An empty value marks the peer, and undefined deletes the mark.
  const mark = isBlocked ? new Uint8Array() : undefined
  await client.parts.storage?.commit(new Map([[BLOCKED_PREFIX + peer, mark]]))
}

/**
 * Hides the endpoints of a peer from all rooms and documents, or shows them again. A blocked peer
 * gets no direct connection.
 */
export function setBlocked(
  { links, rooms, features }: BlockingClient,
  peer: string,
  isBlocked: boolean,
): void {
  if (links.blocked.has(peer) === isBlocked) {
    return
  }

  if (isBlocked) {
    links.blocked.add(peer)
  } else {
    links.blocked.delete(peer)
  }

  for (const link of links.all.values()) {
    if (link.id === peer) {
      link.closeDirect()
    }
  }

  for (const view of rooms.views.values()) {
    view.refilter()
  }

  features?.extensions.onBlockChange?.()
}
