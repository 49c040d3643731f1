// Gives an object the `BanPolicy` of the feature that bans peers, which is the blacklist.

import { EdgeObject } from './edge-object.ts'
import type { BanPolicy, BanRecipient, SocketHost } from './feature.ts'

/** The policy of an edge without that feature. */
const BAN_NOBODY: BanPolicy = {
  checkAtMs: Infinity,
  refresh: async () => true,
  checkPeer: () => undefined,
  onConnected() {},
  onPeerActive() {},
  onDropped() {},
}

export function createBanPolicy(host: SocketHost, recipient?: BanRecipient): BanPolicy {
  const feature = EdgeObject.features.find((each) => each.createBanPolicy)
  return feature?.createBanPolicy?.(host, recipient) ?? BAN_NOBODY
}
