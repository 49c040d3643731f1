// Defaults and periods of an always-on peer.

export const UPLOAD_KBPS = 10_000
export const DISK_MB = 1_000
export const MB = 1_000_000
/** Duties are checked this often. One that failed waits this long, doubled up to the maximum. */
export const CHECK_MS = 5_000
export const RETRY_MAX_MS = 600_000
/** The DHT keeps content for seven days. It is stored again after this time. */
export const CONTENT_RENEW_MS = 24 * 3_600_000
/** The DHT holds one content in memory while it fetches it. Above: refused. */
export const CONTENT_MB_MAX = 128
export const CONTENT_TIMEOUT_MS = 3_600_000
/** Above: requests are refused. Each open document has a socket to the edge. */
export const DUTIES_MAX = 500
