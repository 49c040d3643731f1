// The formats and limits of traces, logs and metrics. The limits ensure that monitoring a request
// costs less than serving it.

import { toHex } from '../base/formats/encoding.ts'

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

// ---- trace context ------------------------------------------------------------------------------

// Parses and formats the W3C `traceparent` header, which identifies the trace that a request
// belongs to:
//
// 00-<32 hex: trace>-<16 hex: span of the caller>-<2 hex: flags; the last bit means sampled>

export interface TraceContext {
  readonly traceId: string
  readonly spanId: string
  readonly sampled: boolean
}

/** The name of the trace header, which the Worker also sets on its requests to Durable Objects. */
export const TRACE_HEADER = 'traceparent'

const TRACEPARENT_PATTERN = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const ALL_ZEROS = /^0+$/
const SAMPLED_FLAG = 1

/** Returns undefined if the header is invalid. */
export function parseTraceparent(text: string | null | undefined): TraceContext | undefined {
  const match = TRACEPARENT_PATTERN.exec(text ?? '')
  if (match === null) {
    return undefined
  }

  const [, version, traceId = '', spanId = '', flags = '', extraFields] = match

  // Version ff is forbidden. Versions after 00 may add fields at the end.
  const isValidVersion = version === '00' ? extraFields === undefined : version !== 'ff'
  const hasValidIds = !ALL_ZEROS.test(traceId) && !ALL_ZEROS.test(spanId)
  if (!isValidVersion || !hasValidIds) {
    return undefined
  }

  const sampled = (Number.parseInt(flags, 16) & SAMPLED_FLAG) !== 0
  return { traceId, spanId, sampled }
}

export function formatTraceparent({ traceId, spanId, sampled }: TraceContext): string {
  return `00-${traceId}-${spanId}-${sampled ? '01' : '00'}`
}

export const newTraceId = (random: (length: number) => Uint8Array) => toHex(random(16))
export const newSpanId = (random: (length: number) => Uint8Array) => toHex(random(8))

// ---- OTLP ---------------------------------------------------------------------------------------

// Formats spans for OpenTelemetry collectors: OTLP over HTTP, in JSON (ExportTraceServiceRequest).
// Ids are hexadecimal, times are decimal strings in nanoseconds, and kinds and statuses are
// numbers. See https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding

const SPAN_KIND = { internal: 1, server: 2, client: 3 } as const

export interface Span {
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId: string | undefined
  /** The name of a route or object class. It contains no ids. */
  readonly name: string
  readonly kind: keyof typeof SPAN_KIND
  readonly beganAtMs: number
  readonly endedAtMs: number
  readonly failed: boolean
  readonly attributes: Readonly<Record<string, string | number>>
}

const STATUS_UNSET = 0
const STATUS_ERROR = 2

/** Returns the body of an export. `service` has the attributes by which collectors group spans. */
export function exportRequest(service: Readonly<Record<string, string>>, spans: readonly Span[]) {
  const scope = { name: 'waypost' }
  const scopeSpans = [{ scope, spans: spans.map(formatSpan) }]
  const resource = { attributes: formatAttributes(service) }

  return { resourceSpans: [{ resource, scopeSpans }] }
}

function formatSpan(span: Span) {
  const parent = span.parentSpanId === undefined ? {} : { parentSpanId: span.parentSpanId }

  return {
    traceId: span.traceId,
    spanId: span.spanId,
    ...parent,
    name: span.name,
    kind: SPAN_KIND[span.kind],
    startTimeUnixNano: nanoseconds(span.beganAtMs),
    endTimeUnixNano: nanoseconds(Math.max(span.beganAtMs, span.endedAtMs)),
    attributes: formatAttributes(span.attributes),
    status: { code: span.failed ? STATUS_ERROR : STATUS_UNSET },
  }
}

function formatAttributes(attributes: Readonly<Record<string, string | number>>) {
  return Object.entries(attributes).map(([key, value]) => ({ key, value: formatValue(value) }))
}

function formatValue(value: string | number) {
  return typeof value === 'number' ? { intValue: `${Math.round(value)}` } : { stringValue: value }
}

/** Returns a string, because nanoseconds since 1970 exceed the precision of a double. */
function nanoseconds(ms: number): string {
  return `${Math.floor(ms)}000000`
}
