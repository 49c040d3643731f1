// Manages the peers that the application has blocked. With a persistent identity, the list is
// stored and survives a reload.

import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures } from '../core/extensions.ts'
import type { Links } from '../core/link/links.ts'
import type { AppRoom } from './app-room.ts'

/**
 * Each storage key consists of this prefix and the id of a blocked peer.
 * ../startup/user-checks.ts reads the keys back when the client starts.
 */
export const BLOCKED_PREFIX = 'blocked/'

interface BlockingClient {
  readonly parts: ClientParts
  readonly links: Links
  readonly features: ClientFeatures | undefined
  readonly joinedRooms: readonly AppRoom[]
}

/** Implements `waypost.block()`, which also unblocks. */
export async function setBlockedAndSave(
  client: BlockingClient,
  peerId: string,
  isBlocked: boolean,
): Promise<void> {
  checkPeerId(peerId)
  applyBlocked(client, peerId, isBlocked)

  // An empty value marks the peer, and undefined deletes the mark.
  const mark = isBlocked ? new Uint8Array() : undefined
  await client.parts.storage?.commit(new Map([[BLOCKED_PREFIX + peerId, mark]]))
}

/** Hides a peer from all rooms and documents, or shows it again. This stores nothing. */
export function applyBlocked(
  { links, joinedRooms, features }: BlockingClient,
  peerId: string,
  isBlocked: boolean,
): void {
  if (links.blocked.has(peerId) === isBlocked) {
    return
  }

  if (isBlocked) {
    links.blocked.add(peerId)
  } else {
    links.blocked.delete(peerId)
  }

  // A blocked peer gets no direct connection. After unblocking, there is none to close, but this
  // resets the negotiation, so that the next attempt starts afresh.
  for (const link of links.all.values()) {
    const isLinkToPeer = link.id === peerId
    if (isLinkToPeer) {
      link.closeDirect()
    }
  }

  for (const room of joinedRooms) {
    room.refilter()
  }

  features?.extensions.onBlockChange?.()
}
