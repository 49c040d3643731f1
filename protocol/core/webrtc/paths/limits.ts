// Prices and limits for choosing a path, and for probing NATs and TURN servers.

/**
 * Prices in cents per GB. A direct path is free, and so is a TURN server that the operator runs.
 */
export const RELAY_CENTS = 0.1
export const CLOUDFLARE_TURN_CENTS = 5
/** The default price limit keeps Cloudflare's TURN for calls, which have no other fallback. */
export const PATH_CENTS_MAX = 1

/** How long the first NAT measurement waits for a connection attempt to end. */
export const PROBE_DELAY_MS = 1_000
/**
 * Timeout for STUN and TURN probes. Without it, the browser retries an unresponsive server for half
 * a minute.
 */
export const PROBE_TIMEOUT_MS = 3_000
/**
 * How long a measurement of the NAT or a TURN server stays valid. After that, the next connection
 * attempt measures again.
 */
export const PROBE_VALID_MS = 600_000
/**
 * Maximum number of TURN servers that two peers can choose from. If there are more, the edge lists
 * the nearest.
 */
export const TURN_SERVERS_NAMED = 32

/**
 * The fraction of links that attempt a direct connection even when that kind of attempt has rarely
 * succeeded. These links let the edge notice when such attempts begin to succeed.
 */
export const EXPLORED_SHARE = 1 / 20
/**
 * Maximum number of connection attempts whose outcome a client reports to the edge. Each kind of
 * attempt is reported only once. Each report costs a request.
 */
export const ATTEMPT_REPORTS_MAX = 3
