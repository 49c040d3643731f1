// Formats spans for OpenTelemetry collectors: OTLP over HTTP, in JSON (ExportTraceServiceRequest).
// Ids are hexadecimal, times are decimal strings in nanoseconds, and kinds and statuses are
// numbers. See https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding

export const SPAN_KIND = { internal: 1, server: 2, client: 3 } as const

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
