// A peer with which a document syncs directly, without the edge. It is either a client at the other
// end of a link, or all other tabs of this identity together.

import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import type { Contact } from '../core/index.ts'

/** The name of the single peer that stands for all other tabs of this identity. */
export const OTHER_TABS = 'other tabs'

/** The value of `deniedRights()` for a peer that has every right. */
export const NOTHING_DENIED = 0

export interface SyncPeer {
  /** The peer's connection id, or `OTHER_TABS`. */
  readonly name: string
  /** The peer's id, as authenticated by the link. */
  readonly id: Uint8Array
  /**
   * Returns the rights that the peer lacks, as bits of `DENIED`. It returns undefined while its
   * rights are not known, and we must then not sync with it.
   */
  deniedRights(): number | undefined
  /** The peer as the application sees it. This identity's other tabs have none. */
  contact?(): Contact
  send(message: Uint8Array): void
}

/** Where an update has come from. */
export type UpdateSource =
  /** The application has edited the Y.Doc. */
  | 'local'
  /** The edge's log, or this device's stored copy of it. */
  | 'log'
  /** The edge has relayed it from another client. */
  | 'live'
  | SyncPeer

export function isOtherTabs(peer: SyncPeer): boolean {
  return peer.name === OTHER_TABS
}

export function hasRight(peer: SyncPeer, right: 'send' | 'presence'): boolean {
  const denied = peer.deniedRights()
  return denied !== undefined && (denied & DENIED[right]) === 0
}
