// What the parts of a room need from the client that it belongs to (../runtime/client.ts).

import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { ChannelClient } from '../core/channels/owner.ts'
import type { ClientParts } from '../core/client-parts.ts'
import type { ClientFeatures, Tracer } from '../core/extensions.ts'
import type { Links } from '../core/link/links.ts'

export interface ClientServices {
  /** The client's identity, cryptography and edges. */
  readonly parts: ClientParts
  /** The client's connections to other peers, which all of its rooms share. */
  readonly links: Links
  /** Counts a discarded message for `status()`. */
  dropped(reason: DropReason): void
}

/** What the application's channels need in addition, in a room or outside of one. */
export interface ChannelServices extends ClientServices, ChannelClient {
  readonly features: ClientFeatures | undefined
  readonly roomTracer: Tracer | undefined
  /**
   * Numbers the client's presence updates and unreliable frames. It is not reset when we join a
   * room again, because members may still remember a number from our earlier stay.
   */
  nextUpdateNumber(): number
}
