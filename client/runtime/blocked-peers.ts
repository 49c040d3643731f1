// Manages the peers that the application has blocked. With a persistent identity, the list is
// stored and survives a reload.

import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures } from '../core/extensions.ts'

/**
 * Each storage key consists of this prefix and the id of a blocked peer.
 * ../startup/user-checks.ts reads the keys back when the client starts.
 */
export const BLOCKED_PREFIX = 'blocked/'

interface BlockingClient {
  readonly parts: ClientParts
  readonly blocked: Set<string>
  readonly features: ClientFeatures | undefined
  readonly peering: { blockChanged(peerId: string): void } | undefined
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
  { blocked, peering, features }: BlockingClient,
  peerId: string,
  isBlocked: boolean,
): void {
  if (blocked.has(peerId) === isBlocked) {
    return
  }

  if (isBlocked) {
    blocked.add(peerId)
  } else {
    blocked.delete(peerId)
  }

  peering?.blockChanged(peerId)
  features?.extensions.onBlockChange?.()
}
