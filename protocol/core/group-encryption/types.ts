// Effects of encrypted broadcasts.

import type { BroadcastDrop } from './drops.ts'

export type BroadcastEffect =
  /** Send this over the encrypted link to the member, when it is open. */
  | { readonly kind: 'toMember'; readonly member: string; readonly bytes: Uint8Array }
  /** Send this as a broadcast frame of the room. */
  | { readonly kind: 'toRoom'; readonly payload: Uint8Array }
  | { readonly kind: 'deliver'; readonly from: string; readonly data: Uint8Array }
  /** A frame or a service message of this sender was discarded. */
  | { readonly kind: 'drop'; readonly from: string; readonly reason: BroadcastDrop }
