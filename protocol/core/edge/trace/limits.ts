// Limits for traces, logs and metrics. They ensure that monitoring a request costs less than
// serving it.

/**
 * Maximum number of spans exported per request, which is enough for 32 object calls. Further spans
 * are only counted.
 */
export const TRACE_SPANS_MAX = 64
/** Maximum number of requests that an isolate traces per second, even during a flood. */
export const TRACED_PER_SECOND = 20
/**
 * Maximum number of concurrent exports per isolate, in case the collector hangs. Further exports
 * are dropped and counted.
 */
export const TRACE_EXPORTS_MAX = 8
export const TRACE_EXPORT_TIMEOUT_MS = 5_000

/**
 * The rate limit for an isolate's log lines, which is needed because writing a line costs more than
 * serving the request. The next line that is written reports how many were suppressed.
 */
export const LOG_LINES_PER_SECOND = 5
export const LOG_LINES_BURST = 50
/** Error messages in a log line are truncated to this length. */
export const LOG_TEXT_MAX = 300
/**
 * A client's request id is truncated in the log if it is longer than this, because it might be a
 * secret that was sent by mistake.
 */
export const LOG_ID_MAX = 40

/**
 * Maximum number of networks per metrics scrape. Each network costs a call to the metrics service.
 */
export const METRICS_NETWORKS_MAX = 8
/** Histogram buckets in seconds, ranging from a response served from memory to a timeout. */
export const LATENCY_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10] as const
