// What the parts of a room need from the peering that it belongs to (../runtime/peering.ts).

import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { Links } from '../core/link/links.ts'

export interface RoomServices {
  /** The client's identity, cryptography and edges. */
  readonly parts: ClientParts
  /** The client's connections to other peers, which all of its rooms share. */
  readonly links: Links
  /** Counts a discarded message for `status()`. */
  dropped(reason: DropReason): void
  /**
   * Numbers the client's presence updates and unreliable frames. It is not reset when we join a
   * room again, because members may still remember a number from our earlier stay.
   */
  nextUpdateNumber(): number
}
