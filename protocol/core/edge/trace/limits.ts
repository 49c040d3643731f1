// Limits of traces, log lines and metrics. Measuring must cost less than what it measures.

/** Spans exported for one request: 32 calls of objects, with their work. Above: only counted. */
export const TRACE_SPANS_MAX = 64
/** Traced requests per second in one isolate, also during a flood. */
export const TRACED_PER_SECOND = 20
/** Exports in progress in one isolate, in case a collector hangs. Above: dropped and counted. */
export const TRACE_EXPORTS_MAX = 8
export const TRACE_EXPORT_TIMEOUT_MS = 5_000

/** Log lines of one isolate, per second and at once. A line costs more than its request. Above: counted in the next line. */
export const LOG_LINES_PER_SECOND = 5
export const LOG_LINES_BURST = 50
/** Characters of an error message in a log line. */
export const LOG_TEXT_MAX = 300
/** Characters of a client's request id in a log line. The edge's own ids are shorter, and secrets are longer. */
export const LOG_ID_MAX = 40

/** Networks in one scrape of the metrics. Each takes one call of the metrics service. */
export const METRICS_NETWORKS_MAX = 8
/** In seconds: from an answer out of memory to a timeout. */
export const LATENCY_BUCKETS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10] as const
