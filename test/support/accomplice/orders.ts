// The JSON messages between a malicious edge, its accomplice, and the test that directs both. Only
// such an edge has these routes.

import type { SignalFrame } from '../../../protocol/core/wire/frames.ts'

/** Path of the accomplice's WebSocket. It needs no pass, because the accomplice is not a member. */
export const ACCOMPLICE_PATH = '/accomplice'
/** Path for orders. Both paths take `?room=`, the name of a room in the default network. */
export const ORDERS_PATH = '/orders'

/** Members are named by their PeerIds as text. */
export type Order =
  /** Behave honestly from now on, and undo `restart`. Members renamed by `rename` keep their wrong names. */
  | { readonly do: 'nothing' }
  /** Send signals between members to the accomplice instead. */
  | { readonly do: 'divert' }
  | { readonly do: 'double' }
  | { readonly do: 'swap' }
  /** Deliver relayed frames for one member (`for`) also to another (`to`), which gets none of its own. */
  | { readonly do: 'misdeliver'; readonly for: string; readonly to: string }
  /** Tell one member (`told`) that another (`who`) has restarted. Relay frames as usual. */
  | { readonly do: 'restart'; readonly who: string; readonly told: string }
  /** From now on, announce one member (`who`) under the id of another (`as`). */
  | { readonly do: 'rename'; readonly who: string; readonly as: string }

/** A signal that the accomplice received instead of a member, or sends in the name of a member. */
export interface Diverted {
  readonly from: string
  readonly to: string
  readonly frame: SignalFrame
}
