// Limits for traces, logs and metrics, which keep observability cheaper than the work that it observes.

/** The most spans exported for one request, which is enough for 32 object calls. Further spans are only counted. */
export const TRACE_SPANS_MAX = 64
/** How many requests per second an isolate traces, even during a flood. */
export const TRACED_PER_SECOND = 20
/** How many exports an isolate may have in progress, in case the collector hangs. Further ones are dropped and counted. */
export const TRACE_EXPORTS_MAX = 8
export const TRACE_EXPORT_TIMEOUT_MS = 5_000

/**
 * The rate limit for an isolate's log lines, because a line costs more than the request itself. The next line reports
 * how many were suppressed.
 */
export const LOG_LINES_PER_SECOND = 5
export const LOG_LINES_BURST = 50
/** Error messages in a log line are truncated to this length. */
export const LOG_TEXT_MAX = 300
/** The longest request id from a client that is logged. The edge's own ids are shorter, and secrets are longer. */
export const LOG_ID_MAX = 40

/** The most networks in one metrics scrape. Each costs a call to the metrics service. */
export const METRICS_NETWORKS_MAX = 8
/** Histogram buckets in seconds, ranging from an answer out of memory to a timeout. */
export const LATENCY_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10] as const
