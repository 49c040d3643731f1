// A link proves only a peer's id. Before a document syncs over a link, it has to know more: whether
// the peer knows the document's password, and which rights its token has. A *directory* learns that
// from a room at the edge that both peers are in.

import type { Contact, Endpoint, FeatureHost } from '../core/index.ts'
import { getExtensions } from '../core/internals.ts'

export interface PeerRights {
  /** The rights that the peer lacks, as bits of `DENIED`. */
  readonly denied: number
}

export interface PeerDirectory {
  /** Returns undefined if we must not sync with the peer. */
  findRights(endpoint: Endpoint): PeerRights | undefined
  /** Describes a peer for the application. */
  describe(endpoint: Endpoint): Contact
  /** Called when a link opens, or the peers in one of the application's rooms change. */
  refresh?(): void
  /** Called whenever the document's state may have changed. */
  joinIfNeeded?(): void
  close?(): void
}

export interface DirectoryListener {
  /** Called when a peer enters the room, or its rights change. */
  onPresent(connectionId: string): void
  onGone(connectionId: string): void
}

/** Describes a peer whose user the room does not name, with what this device has looked up. */
export function describeFromLookups(host: FeatureHost, { id }: Endpoint): Contact {
  return { id, userId: getExtensions(host).userOfKey?.(id) }
}
