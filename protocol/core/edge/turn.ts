// Rate limits, timeouts and renewal times for TURN credentials, and the addresses of Cloudflare's
// TURN service.

/**
 * The rate limit for credential requests, per peer and isolate. A client needs one request per
 * credential lifetime and one per page load.
 */
export const TURN_REQUESTS_PER_SECOND = 1 / 5
export const TURN_REQUESTS_BURST = 10

/**
 * Timeout for the service that issues TURN credentials. A client stops waiting sooner
 * (`TURN_AWAITED_MS`), and connects without credentials.
 */
export const TURN_UPSTREAM_MS = 3_000
/** The maximum size of the TURN service's response. Real responses are about 500 bytes. */
export const TURN_UPSTREAM_BYTES_MAX = 16_384
/** How long clients wait before retrying when the TURN service does not respond. */
export const TURN_RETRY_MS = 5_000
/** A client waits no longer than this, whatever the edge asks for. */
export const TURN_RETRY_MAX_MS = 120_000

/** After this fraction of their lifetime, a new connection gets new credentials. */
export const TURN_RENEW_FRACTION = 0.8
/** After this fraction, a link replaces its connection through TURN. */
export const TURN_REPLACE_FRACTION = 0.9
/**
 * How long a new connection waits for credentials before it starts without them. The relay carries
 * messages meanwhile.
 */
export const TURN_AWAITED_MS = 2_000

/**
 * Credentials last one hour, like a pass, so a banned peer loses both at the same time. A relayed
 * connection is replaced once per credential lifetime.
 */
export const TURN_LIFETIME_MS = 3_600_000

/** From developers.cloudflare.com/realtime/turn/generate-credentials, 2026-12. */
export const TURN_API_BASE = 'https://rtc.live.cloudflare.com/v1'

export function turnCredentialsUrl(base: string, keyId: string): string {
  return `${base}/turn/keys/${encodeURIComponent(keyId)}/credentials/generate-ice-servers`
}
