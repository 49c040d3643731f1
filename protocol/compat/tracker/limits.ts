// The limits of the WebTorrent tracker.

import { SIGNALING_LIMITS, type SocketLimits } from '../../core/edge/compat/limits.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'

/** Passive Trystero clients announce every two minutes, and no client sends pings. */
export const TRACKER_LIMITS: SocketLimits = { ...SIGNALING_LIMITS, silenceMs: 300_000 }

/** With one object, an announce needs no call between objects. */
export const TRACKER_SHARDS = integer(
  'objects of the [tracker](compat/tracker.md) in each network. Each holds 5,000 sockets',
  { default: 1, min: 1, max: 64 },
)

/** Trystero sends one offer with each announce. So a new member gets the shortest interval that Trystero accepts. */
export const TRACKER_WARM_UP = { announces: 30, intervalSeconds: 10 } as const
