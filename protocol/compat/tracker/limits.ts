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

/** Swarms of one socket, which must fit into its attachment. Above: a failure. Also the swarms in one scrape. */
export const TRACKER_SWARMS_MAX = 64
/** Offers in one announce. Further offers are ignored. */
export const TRACKER_OFFERS_MAX = 10
/** Each announce wakes the object. */
export const TRACKER_INTERVAL_SECONDS = 30
/** Trystero sends one offer with each announce. So a new member gets the shortest interval that Trystero accepts. */
export const TRACKER_WARM_UP = { announces: 30, intervalSeconds: 10 } as const
/** Sockets with the same peer id that get one answer. Further sockets get nothing. */
export const TRACKER_RECEIVERS_MAX = 4
/** An object that stays awake collects its swarms again after this time. That drops the members of silent sockets and crashed objects. */
export const TRACKER_REBUILD_MS = 60_000
