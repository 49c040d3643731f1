// Limits of tunnels, which carry a socket over HTTP.

import { KIB, MIB } from '../../base/units.ts'

/** Characters in one event: a message of 1.5 MiB in base64url. Above: the tunnel closes. */
export const TUNNEL_EVENT_LENGTH_MAX = 2 * MIB
/** Characters in one request of the client. Longer text continues in the next request. */
export const TUNNEL_POST_LENGTH_MAX = 256 * KIB
/** Characters that all tunnels of an isolate hold: at most a quarter of its memory. Above: the tunnel that has been behind for the longest time closes. */
export const TUNNELS_HELD_MAX = 16 * MIB
