// Inputs, effects and messages of the topology machine.

import type { Random } from '../../core/base/machine-interface.ts'
import type { ConnectionSettings } from '../settings.ts'

export type Shape = 'complete' | 'regular' | 'star' | 'random'
export type Role = 'super' | 'hub' | 'leaf'
/** Why a link was made. */
export type Seat = 'near' | 'random' | 'super'
export type Conduct = 'kept' | 'broken' | 'forged'

/** An entry of a group's roster. The edge states place, network and time (core/room/origin.ts). */
export interface Member {
  readonly peer: string
  readonly place: number
  readonly network: number
  readonly joinedAtMs: number
  /** False for light peers, which carry nothing for others. */
  readonly isCarrier: boolean
  /** False behind a NAT that most peers cannot pass. */
  readonly isReachable: boolean
  readonly isServer: boolean
}

export interface TopologyConfig {
  readonly self: Member
  readonly random: Random
  readonly settings: ConnectionSettings
  /** Returns the latest round trip to a neighbour. Without it, the first one counts. */
  readonly roundTripOf?: (peer: string) => number | undefined
}

export type TopologyMessage =
  /** Asks to become a neighbour. `isNeedy`: the sender has fewer than `degreeLow`. */
  | { readonly kind: 'graft'; readonly seat: Seat; readonly isNeedy: boolean }
  | { readonly kind: 'accept' }
  /** Refuses a graft, or ends a neighbourhood. */
  | { readonly kind: 'prune' }
  /** Asks a neighbour for its neighbours, while the edge is away. */
  | { readonly kind: 'ask' }
  | { readonly kind: 'introduce'; readonly peers: readonly string[] }

export type TopologyInput =
  /** The number of peers in the overlay, including this one. The machine makes no link before it. */
  | { readonly kind: 'size'; readonly size: number }
  | { readonly kind: 'self'; readonly member: Member }
  /** A group's roster. It may include this peer. The machine keeps the array, so never change it. */
  | { readonly kind: 'group'; readonly group: 'home' | 'visit'; readonly members: readonly Member[] }
  | {
      readonly kind: 'link'
      readonly peer: string
      readonly state: 'up' | 'failed'
      readonly roundTripMs?: number | undefined
    }
  /** A graft needs the sender's `member`, or the neighbour `through` which the sender came. */
  | {
      readonly kind: 'message'
      readonly peer: string
      readonly message: TopologyMessage
      readonly member?: Member | undefined
      readonly through?: string | undefined
    }
  | { readonly kind: 'conduct'; readonly peer: string; readonly conduct: Conduct }
  | { readonly kind: 'edge'; readonly isAway: boolean }
  | { readonly kind: 'wake' }

export type TopologyEffect =
  /** Keep a link to the peer, and answer with `link`. `through`: signal over this neighbour. */
  | { readonly kind: 'hold'; readonly peer: string; readonly through?: string | undefined }
  | { readonly kind: 'release'; readonly peer: string }
  | { readonly kind: 'send'; readonly peer: string; readonly message: TopologyMessage }
  | { readonly kind: 'neighbour'; readonly peer: string; readonly isNeighbour: boolean }
  /** Join another group and answer with `group`, or leave it. */
  | { readonly kind: 'visit'; readonly isWanted: boolean }
