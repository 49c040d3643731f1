// The configuration, inputs and effects of the topology machine.

import type { Random } from '../../../core/base/machine-interface.ts'
import type { Placement, TopologyMessage } from '../frames.ts'
import type { ConnectionSettings } from '../settings.ts'

export type Shape =
  /** A small overlay. Everyone links to everyone. */
  | 'complete'
  /** A medium one. Each peer links to a few nearby peers, and to a few at random. */
  | 'regular'
  /** A large one with enough long-lived peers. As `regular`, plus links to supernodes. */
  | 'star'
  /** A large one without them. It has the links of `regular`, but may become a `star`. */
  | 'random'

/**
 * A supernode serves the whole overlay, a hub serves the peers near it, and the rest are leaves.
 */
export type Role = 'super' | 'hub' | 'leaf'
/** The purpose of a link: low latency, random connectivity, or reaching a supernode. */
export type Slot = 'near' | 'random' | 'super'
/** What a neighbour did with a message: sent it on request, failed to, or sent a forged one. */
export type Conduct = 'delivered' | 'undelivered' | 'forged'

/**
 * An entry in a group's roster. The edge supplies `cell`, `network` and `joinedAtMs`, so peers
 * cannot fake them.
 */
export interface OverlayMember {
  /** The member's endpoint key, which combines its peer id and its connection id. */
  readonly peer: string
  /** The peer's location: the number of a grid cell about 600 km wide, or 0 if it is unknown. */
  readonly cell: number
  /** A hash that identifies the peer's internet provider, or 0 if that is unknown. */
  readonly network: number
  readonly joinedAtMs: number
  /** False for light peers, which do not forward messages for others. */
  readonly isForwarder: boolean
  /** True for a visible phone, which is a forwarder only while stronger ones are too few. */
  readonly isReserve?: boolean
  /** False behind a NAT that most peers cannot traverse. */
  readonly isReachable: boolean
  readonly isServer: boolean
  /**
   * What the member says about itself: a coordinate from which round trips are estimated, whether
   * it is a hub, and its load. Present only if it has the setting `clusters` turned on.
   */
  readonly placement?: Placement | undefined
}

export interface TopologyConfig {
  readonly self: OverlayMember
  readonly random: Random
  readonly settings: ConnectionSettings
  /**
   * Returns the latest round-trip time to a neighbour. Without this function, the machine uses the
   * round-trip time that was measured when the link opened.
   */
  readonly getRoundTripMs?: (peer: string) => number | undefined
  /** Returns true while the connection pool has no space for another link of this overlay. */
  readonly isPoolFull?: () => boolean
}

export type TopologyInput =
  /**
   * The number of peers in the overlay, including this one. The machine opens no links until it
   * knows the size.
   */
  | { readonly kind: 'size'; readonly size: number }
  /** Our own entry in the roster of the home group. */
  | { readonly kind: 'self'; readonly member: OverlayMember }
  /**
   * A group's roster, which may include this peer. The machine keeps a reference to the array, so
   * do not modify it.
   */
  | {
      readonly kind: 'group'
      readonly group: 'home' | 'temporary'
      readonly members: readonly OverlayMember[]
    }
  /** A link that we hold has opened or failed. */
  | {
      readonly kind: 'link'
      readonly peer: string
      readonly state: 'up' | 'failed'
      readonly roundTripMs?: number | undefined
    }
  /**
   * A message from a peer. A `graft`, which asks to become neighbours, is accepted only if this
   * input also has the sender's roster entry (`member`), or names the neighbour that introduced
   * the sender (`introducer`).
   */
  | {
      readonly kind: 'message'
      readonly peer: string
      readonly message: TopologyMessage
      readonly member?: OverlayMember | undefined
      readonly introducer?: string | undefined
    }
  /** A report that affects a neighbour's score. */
  | { readonly kind: 'conduct'; readonly peer: string; readonly conduct: Conduct }
  /** The edge has become unreachable, or reachable again. */
  | { readonly kind: 'edge'; readonly isOffline: boolean }
  | { readonly kind: 'wake' }

export type TopologyEffect =
  /**
   * Prepare to send messages to the peer without connecting to it. They travel through the
   * `introducer` if there is one, and otherwise through the group that we share.
   */
  | { readonly kind: 'reach'; readonly peer: string; readonly introducer?: string | undefined }
  /** Hold a direct link to the peer, and report its state with `link` inputs. */
  | { readonly kind: 'hold'; readonly peer: string }
  | { readonly kind: 'release'; readonly peer: string }
  | { readonly kind: 'send'; readonly peer: string; readonly message: TopologyMessage }
  /** The peer has become a neighbour, or has stopped being one. */
  | { readonly kind: 'neighbour'; readonly peer: string; readonly isNeighbour: boolean }
  /** Publish this placement in the home group's roster. */
  | { readonly kind: 'publishPlacement'; readonly placement: Placement | undefined }
  /** Start or stop forwarding, and say so in the roster. Only a reserve gets this effect. */
  | { readonly kind: 'reserves'; readonly areNeeded: boolean }
  /** Join a temporary group, and report its roster with a `group` input. */
  | { readonly kind: 'joinTemporaryGroup' }
  | { readonly kind: 'leaveTemporaryGroup' }
