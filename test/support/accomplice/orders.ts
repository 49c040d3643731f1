// The JSON messages between a malicious edge, its accomplice, and the test that directs both. Only
// such an edge has these routes.

import type { SignalFrame } from '../../../protocol/core/wire/frames.ts'

/**
 * Path of the accomplice's WebSocket, which needs no pass because the accomplice is not a room
 * member.
 */
export const ACCOMPLICE_PATH = '/accomplice'
/**
 * Path to which the test sends its orders. Both paths take `?room=`, the name of a room in the
 * default network.
 */
export const ORDERS_PATH = '/orders'

/** Members are identified by their PeerId strings. */
export type Order =
  /**
   * Behave honestly from now on, and undo `restart`. Members that `rename` has affected keep their
   * false ids.
   */
  | { readonly do: 'nothing' }
  /** Send signals between members to the accomplice instead. */
  | { readonly do: 'divert' }
  | { readonly do: 'double' }
  | { readonly do: 'swap' }
  /**
   * Also deliver the frames addressed to the member `for` to the member `to`, and drop the frames
   * addressed to `to`.
   */
  | { readonly do: 'misdeliver'; readonly for: string; readonly to: string }
  /**
   * Falsely notify the member `recipient` that the member `who` has restarted. Relay frames as
   * usual.
   */
  | { readonly do: 'restart'; readonly who: string; readonly recipient: string }
  /** From now on, announce one member (`who`) under the id of another (`as`). */
  | { readonly do: 'rename'; readonly who: string; readonly as: string }

/**
 * A signal that was diverted to the accomplice, or that the accomplice sends while impersonating a
 * member.
 */
export interface Diverted {
  readonly from: string
  readonly to: string
  readonly frame: SignalFrame
}
