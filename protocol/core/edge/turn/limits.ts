// Limits of TURN credentials: their lifetime, how often a peer gets new ones, and timeouts.

/**
 * Requests with one pass, per second and at once, in each isolate. A client needs one for each lifetime and each reload. Above:
 * `rate-limited`.
 */
export const TURN_REQUESTS_PER_SECOND = 1 / 5
export const TURN_REQUESTS_BURST = 10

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
