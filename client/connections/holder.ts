// The interface between the connection pool (pool.ts) and a feature that needs direct links. The
// feature gets a *holder*, and a link stays open while any holder holds it.

import type { LinkState } from '../../protocol/connections/manager/types.ts'
import type { Endpoint } from '../core/index.ts'

/**
 * Receives the events of the links that one feature holds in the connection pool.
 * @hidden
 */
export interface HolderListener {
  /**
   * Called when a link changes state. Once a link has failed, the pool no longer holds it for this
   * feature.
   */
  changed(peer: Endpoint, state: LinkState): void
  /**
   * Called when the pool is full. Returns the peer whose link may be closed, or undefined if the
   * feature needs all of these links.
   */
  leastUseful(peers: readonly Endpoint[]): Endpoint | undefined
}

/**
 * The links that one feature holds in the pool.
 * @hidden
 */
export interface Holder {
  /**
   * Opens a link as soon as the pool has room. If the peer is in a room whose members connect only
   * on request, pass a function that calls that meeting's `connect`.
   */
  hold(peer: Endpoint, requestConnection?: () => void): void
  /**
   * Stops holding a link. With `avoid`, the link closes immediately and the peer is not tried again
   * for a while.
   */
  release(peer: Endpoint, options?: { readonly avoid?: boolean }): void
  /** False if a new link would have to wait for room in the pool. */
  readonly hasCapacity: boolean
  /** Returns true if a link to the peer recently failed, or was released with `avoid`. */
  isBackingOff(peer: Endpoint): boolean
  /** Releases all links. */
  close(): void
}
