// Prices and limits for choosing a path, and for probing NATs and TURN servers.

/** Prices in cents per GB. A direct path is free, and so is a TURN server that the operator runs. */
export const RELAY_CENTS = 0.1
export const CLOUDFLARE_TURN_CENTS = 5
/** The default price limit, which excludes no path. */
export const PATH_CENTS_MAX = 5

/** How long a client waits for STUN and TURN servers. Without a timeout, the browser retries an unresponsive server for half a minute. */
export const PROBE_TIMEOUT_MS = 3_000
/** Measurements of the NAT or a TURN server are repeated for the next attempt once they are older than this. */
export const PROBE_VALID_MS = 600_000
/** How many TURN servers a pair can choose from. If there are more, the edge lists the nearest. */
export const TURN_SERVERS_NAMED = 32

/** The fraction of links that attempt a connection even when that kind has rarely worked, so that the edge notices if it starts working. */
export const EXPLORED_SHARE = 1 / 20
/** How many kinds of attempt a client reports to the edge. Each report costs a request. */
export const ATTEMPT_REPORTS_MAX = 3
