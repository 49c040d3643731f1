// Blacklist limits that are shared by several files.

/**
 * A peer is banned when its offences reach this weight: one flood, six forgeries, or fifty
 * unexpected frames within a few minutes.
 */
export const BAN_WEIGHT_MIN = 10

/** The latest time that a `Date` can represent. A permanent ban uses `null` instead. */
export const BAN_UNTIL_MS_MAX = 8_640_000_000_000_000

/**
 * A copy of the list that is older than this is refreshed when the object is busy, when a banned
 * peer connects, or when any peer joins an object to which bans are not announced.
 */
export const SHORT_COPY_AGE_MS = 30_000
/**
 * Any message or HTTP request refreshes a copy that is older than this. A quiet room therefore
 * fetches the list at most 12 times an hour.
 */
export const LONG_COPY_AGE_MS = 300_000
/**
 * Number of messages after which an object counts as busy. Cloudflare bills 100 messages as five
 * requests, so one more request to refresh the list adds only 20%.
 */
export const MESSAGES_PER_CHECK = 100
/**
 * How long to wait before fetching the list again if the previous fetch failed or is still pending.
 */
export const FETCH_PAUSE_MS = 10_000
/** A request waits this long for the blacklist, and then goes on with the copy that it has. */
export const LIST_WAIT_MS = 1_000
