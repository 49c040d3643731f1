// Limits of TURN credentials: their lifetime, how often a peer gets new ones, and timeouts.

/** One hour, as for a pass, so a banned peer loses them as soon. A relayed connection restarts ICE once an hour. */
export const TURN_LIFETIME_MS = 3_600_000
/** Shorter lifetimes would end before a connection is made. */
export const TURN_LIFETIME_MIN_MS = 5_000
/** The longest lifetime that Cloudflare allows. */
export const TURN_LIFETIME_MAX_MS = 172_800_000

/**
 * Requests with one pass, per second and at once, in each isolate. A client needs one for each lifetime and each reload. Above:
 * `rate-limited`.
 */
export const TURN_ASKS_PER_SECOND = 1 / 5
export const TURN_ASKS_BURST = 10
/** Passes whose requests an isolate counts, 64 bytes each. Above: the oldest is forgotten. */
export const TURN_ASKERS_MAX = 10_000

/** Timeout for the service that makes the credentials. Clients wait less, and connect without them. */
export const TURN_UPSTREAM_MS = 3_000
/** The largest answer of that service. Real ones have half a KiB. */
export const TURN_UPSTREAM_BYTES_MAX = 16_384
/** Clients ask again after this if the service does not answer. */
export const TURN_RETRY_MS = 5_000

/** A client renews credentials after this part of their lifetime, plus or minus the spread, so that clients do not all ask at once. */
export const TURN_RENEW_AT = 0.8
export const TURN_RENEW_SPREAD = 0.05
/** How long a new connection waits for credentials before it starts without them. The relay carries messages meanwhile. */
export const TURN_AWAITED_MS = 2_000
export const TURN_ANSWER_MS = 10_000
/** Wait before the next request after a failure. It doubles up to the maximum. */
export const TURN_FAILED_RETRY_MS = 2_000
export const TURN_FAILED_RETRY_MAX_MS = 120_000
/** How many of a deployment's TURN servers a connection begins with: the nearest, and a spare. */
export const TURN_SERVERS_MAX = 2
