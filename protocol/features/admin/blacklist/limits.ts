// Blacklist limits that are shared by several files.

/**
 * A peer is banned when its offences reach this weight: one flood, six forgeries, or fifty
 * unexpected frames within a few minutes.
 */
export const BAN_WEIGHT_MIN = 10

/**
 * Rate limit for writing automatic bans to storage. The limit is multiplied by `BUDGET_SCALE`. Each
 * ban writes up to five rows. Bans over the limit are held only in memory.
 */
export const STORED_BANS_RATE = { perSecond: 1 / 1_800, burst: 30 } as const
/** The latest time that a `Date` can represent. A permanent ban uses `null` instead. */
export const BAN_UNTIL_MS_MAX = 8_640_000_000_000_000

/**
 * A copy of the list that is older than this is refreshed when a peer joins, when the object is
 * busy, or when a banned peer connects.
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
