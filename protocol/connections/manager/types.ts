// The configuration, inputs and effects of the connection manager, which decides which direct links
// a client keeps open.
//
// A *holder* is a feature, or a call of `hold()`, that asks for a link to stay open. A `peer` is
// a string made of the peer id and the connection id of one running client.

import type { ConnectionSettings } from '../settings.ts'

/** A link is `suspected` while it is open but silent. It may still recover. */
export type LinkState = 'up' | 'suspected' | 'failed'

/** The state of a link that is open or connecting, directly or through a third peer. */
export interface LinkReport {
  readonly peer: string
  readonly isUp: boolean
  /** When we last received something from the peer. */
  readonly receivedAtMs: number
  /**
   * True if the application or a stream is using the link, in which case the manager never closes
   * it.
   */
  readonly isUsed: boolean
}

export interface ManagerConfig {
  readonly settings: ConnectionSettings
  readonly isServer: boolean
  /** Returns all of the client's links, including those that the manager did not open. */
  readonly links: () => Iterable<LinkReport>
  /**
   * Returns the peer whose link is least useful to the holder, or undefined if the holder needs all
   * of these links.
   */
  readonly leastUseful: (holder: string, peers: readonly string[]) => string | undefined
}

export type ManagerInput =
  /** A holder asks for a link to the peer to be opened and kept open. */
  | { readonly kind: 'hold'; readonly holder: string; readonly peer: string }
  /**
   * With `avoid`, the peer is not tried again for a while, and the link closes immediately unless
   * it has another holder.
   */
  | {
      readonly kind: 'release'
      readonly holder: string
      readonly peer: string
      readonly avoid?: boolean
    }
  /** The peer has started or stopped holding its end of the link. */
  | { readonly kind: 'heldByPeer'; readonly peer: string; readonly isHeld: boolean }
  /** The host also dispatches `wake` whenever a link has changed. */
  | { readonly kind: 'wake' }

export type ManagerEffect =
  | { readonly kind: 'connect'; readonly peer: string }
  | { readonly kind: 'close'; readonly peer: string }
  /** Notify the peer of whether this client holds the link. */
  | { readonly kind: 'announce'; readonly peer: string; readonly isHeld: boolean }
  /** Notify a holder of a link's state. Once a link has failed, the holder no longer holds it. */
  | {
      readonly kind: 'state'
      readonly holder: string
      readonly peer: string
      readonly state: LinkState
    }
