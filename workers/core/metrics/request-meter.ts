// Tracks the timing, failure and trace spans of one request, decides which requests are traced, and
// sends their spans to the OpenTelemetry collector.

import { RateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import {
  exportRequest,
  formatTraceparent,
  newSpanId,
  newTraceId,
  parseTraceparent,
  type Span,
  TRACE_EXPORT_TIMEOUT_MS,
  TRACE_EXPORTS_MAX,
  TRACE_HEADER,
  TRACE_SPANS_MAX,
  TRACED_PER_SECOND,
  type TraceContext,
} from '../../../protocol/core/edge/trace.ts'
import type { Outcome } from '../../../protocol/core/edge/verdict.ts'
import type { Settings } from '../settings.ts'
import { counters, type EXPORT_OUTCOMES, ensureIsolateStarted } from './counters.ts'

export type TraceSettings = Pick<Settings, 'TRACE_SAMPLE' | 'TRACE_COLLECTOR' | 'TRACE_HEADERS'>

const TRACING_RATE = { perSecond: TRACED_PER_SECOND, burst: TRACED_PER_SECOND }
const tracingLimiter = new RateLimiter()

/**
 * Creates the meter for a request. We trace a random sample of requests, plus the requests that the
 * client is tracing. A rate limit applies to both kinds, and a sample rate of 0 disables all
 * tracing.
 */
export function createMeter(
  request: Request,
  { TRACE_SAMPLE }: TraceSettings,
  nowMs: number,
): RequestMeter {
  if (TRACE_SAMPLE === 0) {
    return new RequestMeter(nowMs)
  }

  const parent = readParentContext(request)
  const isChosen = parent?.sampled === true || Math.random() < TRACE_SAMPLE
  if (!isChosen || !tracingLimiter.take(TRACING_RATE, 1, nowMs).ok) {
    return new RequestMeter(nowMs)
  }

  const traceId = parent?.traceId ?? newTraceId(randomBytes)
  const trace = { traceId, spanId: newSpanId(randomBytes), sampled: true }
  return new RequestMeter(nowMs, trace, parent?.spanId)
}

/**
 * Reads the client's trace context from the header, or from the URL because browsers cannot set
 * headers on WebSockets.
 */
function readParentContext({ headers, url }: Request): TraceContext | undefined {
  return parseTraceparent(headers.get(TRACE_HEADER) ?? new URL(url).searchParams.get(TRACE_HEADER))
}

const randomBytes = (length: number) => crypto.getRandomValues(new Uint8Array(length))

/** An outgoing call that will become a span when it ends. */
export interface TracedCall {
  readonly spanId: string
  /** The trace context for the called object. */
  readonly traceparent: string
}

type CallSpan = Pick<Span, 'name' | 'beganAtMs' | 'endedAtMs' | 'failed' | 'attributes'>

interface CallFailure {
  /** What was called, such as an object's class and method. */
  readonly activity: string
  readonly error: unknown
}

export class RequestMeter {
  readonly beganAtMs: number
  /** The span of the request, and its parent. Undefined if the request is not traced. */
  readonly trace: TraceContext | undefined
  readonly parentSpanId: string | undefined
  /** Many requests can do without a service, so these count only if the request fails too. */
  readonly serviceFailures: Outcome[] = []
  #failure: CallFailure | undefined
  #wasShed = false
  readonly #spans: Span[] = []

  constructor(beganAtMs: number, trace?: TraceContext, parentSpanId?: string) {
    this.beganAtMs = beganAtMs
    this.trace = trace
    this.parentSpanId = parentSpanId
  }

  /** The first call to an object or a service that failed. */
  get failure(): CallFailure | undefined {
    return this.#failure
  }

  recordFailure(failure: CallFailure): void {
    this.#failure ??= failure
  }

  /** True if the request was refused because the edge is overloaded, which is not a failure. */
  get wasShed(): boolean {
    return this.#wasShed
  }

  markShed(): void {
    this.#wasShed = true
  }

  /** Returns undefined if the request is not traced, or has too many spans. */
  beginCall(): TracedCall | undefined {
    const { trace } = this
    if (trace === undefined || this.#spans.length >= TRACE_SPANS_MAX) {
      return undefined
    }

    const spanId = newSpanId(randomBytes)
    return { spanId, traceparent: formatTraceparent({ ...trace, spanId }) }
  }

  /** Adds the span of a call that has ended. */
  endCall({ spanId }: TracedCall, span: CallSpan): void {
    this.#add({ ...span, spanId, parentSpanId: this.trace?.spanId, kind: 'client' })
  }

  /** Adds a child span for the time that the called object measured itself. */
  addObjectSpan(call: TracedCall, span: CallSpan): void {
    this.#add({
      ...span,
      spanId: newSpanId(randomBytes),
      parentSpanId: call.spanId,
      kind: 'server',
    })
  }

  #add(span: Omit<Span, 'traceId'>): void {
    if (this.trace !== undefined && this.#spans.length < TRACE_SPANS_MAX) {
      this.#spans.push({ ...span, traceId: this.trace.traceId })
    }
  }

  /** Returns all spans, starting with the request's own. */
  spans(requestSpan: Pick<Span, 'name' | 'endedAtMs' | 'failed' | 'attributes'>): readonly Span[] {
    const { trace, parentSpanId, beganAtMs } = this
    if (trace === undefined) {
      return []
    }

    const { traceId, spanId } = trace
    return [
      { ...requestSpan, traceId, spanId, parentSpanId, kind: 'server', beganAtMs },
      ...this.#spans,
    ]
  }
}

// ---- exporting spans ----------------------------------------------------------------------------

// An export that fails is counted in the metrics, and is not repeated.

type ExportOutcome = (typeof EXPORT_OUTCOMES)[number]

let exportsInFlight = 0

/** Starts exporting the spans. Returns undefined if nothing is sent. */
export function exportSpans(
  { TRACE_COLLECTOR, TRACE_HEADERS }: TraceSettings,
  spans: readonly Span[],
): Promise<unknown> | undefined {
  if (TRACE_COLLECTOR === '' || spans.length === 0) {
    return undefined
  }

  if (exportsInFlight >= TRACE_EXPORTS_MAX) {
    countExport('dropped')
    return undefined
  }

  exportsInFlight++
  return postSpans(TRACE_COLLECTOR, TRACE_HEADERS, spans)
    .then(countExport)
    .finally(() => exportsInFlight--)
}

async function postSpans(
  collector: string,
  headers: TraceSettings['TRACE_HEADERS'],
  spans: readonly Span[],
): Promise<ExportOutcome> {
  const service = {
    'service.name': 'waypost',
    'service.version': VERSION,
    'service.instance.id': ensureIsolateStarted().name,
  }

  try {
    const response = await fetch(collector, {
      method: 'POST',
      headers: { ...headers, 'Content-Type': 'application/json' },
      body: JSON.stringify(exportRequest(service, spans)),
      // Following a redirect would leak the collector's credentials.
      redirect: 'manual',
      signal: AbortSignal.timeout(TRACE_EXPORT_TIMEOUT_MS),
    })

    await response.body?.cancel()
    return response.ok ? 'exported' : 'failed'
  } catch {
    // The collector is unreachable or too slow. The caller counts the failure.
    return 'failed'
  }
}

function countExport(outcome: ExportOutcome): void {
  counters.traceExports.add(`outcome="${outcome}"`)
}
