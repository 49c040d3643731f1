// Limits for choosing paths: prices, how often a link compares its paths, and when it moves.

import { KIB } from '../../base/units.ts'

/** Cents per GB. A direct path is free, and so is a TURN server that the operator runs. */
export const RELAY_CENTS = 0.1
export const CLOUDFLARE_TURN_CENTS = 5
/** The default of the setting. It excludes no path. */
export const PATH_CENTS_MAX = 5




/** A client waits this long for STUN and TURN servers. Without a timeout, the browser retries a silent one for half a minute. */
export const PROBE_TIMEOUT_MS = 3_000
/** The next attempt measures the NAT or a TURN server again if the last measurement is older. */
export const PROBE_VALID_MS = 600_000
/** TURN servers that a pair can choose from. Above: the edge names the nearest. */
export const TURN_SERVERS_NAMED = 32

/** The share of links that make an attempt although its kind has rarely worked. Otherwise the edge would not notice a change. */
export const EXPLORED_SHARE = 1 / 20
/** Kinds of attempts that a client reports. Each report is a request. */
export const ATTEMPT_REPORTS_MAX = 3
