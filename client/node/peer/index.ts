// `waypost/peer`: a peer that stays online for others. `npx waypost peer` runs one.

import type { AlwaysOnPeer, PeerOptions } from './api.ts'
import { openPeer } from './peer.ts'

export type { AlwaysOnPeer, DutyStatus, KeepRequest, PeerOptions } from './api.ts'
export { runPeerCommand } from './command.ts'

/** Resolves from this machine alone. The duties start when the edge answers. */
export function startPeer(
  edge: string | readonly string[],
  options: PeerOptions = {},
): Promise<AlwaysOnPeer> {
  return openPeer(edge, options)
}
