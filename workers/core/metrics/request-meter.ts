// The measurements of one request: its name in metrics, its trace, and its errors.

import { TRACE_SPANS_MAX } from '../../../protocol/core/edge/trace/limits.ts'
import type { Span } from '../../../protocol/core/edge/trace/otlp.ts'
import {
  formatTraceparent,
  newSpanId,
  type TraceContext,
} from '../../../protocol/core/edge/trace/trace-context.ts'

export const randomBytes = (length: number) => crypto.getRandomValues(new Uint8Array(length))

/** A call in progress, which becomes a span. */
export interface Tracing {
  readonly spanId: string
  /** The trace context for the called object. */
  readonly traceparent: string
}

export class RequestMeter {
  readonly beganAtMs: number
  /** The span of the request, and its parent. Undefined if the request is not traced. */
  readonly trace: TraceContext | undefined
  readonly parentSpanId: string | undefined
  failure: { readonly of: string; readonly error: unknown } | undefined
  /** True if the request was refused because of overload. That is counted, not logged. */
  wasShed = false
  readonly #spans: Span[] = []

  constructor(beganAtMs: number, trace?: TraceContext, parentSpanId?: string) {
    this.beganAtMs = beganAtMs
    this.trace = trace
    this.parentSpanId = parentSpanId
  }

  /** Returns undefined if the request is not traced, or has too many spans. */
  begin(): Tracing | undefined {
    const { trace } = this
    if (trace === undefined || this.#spans.length >= TRACE_SPANS_MAX) return undefined
    const spanId = newSpanId(randomBytes)
    return { spanId, traceparent: formatTraceparent({ ...trace, spanId }) }
  }

  end(
    { spanId }: Tracing,
    span: Pick<Span, 'name' | 'beganAtMs' | 'endedAtMs' | 'failed' | 'attributes'>,
  ): void {
    const { trace } = this
    if (trace === undefined || this.#spans.length >= TRACE_SPANS_MAX) return
    const { traceId, spanId: parentSpanId } = trace
    this.#spans.push({ ...span, traceId, spanId, parentSpanId, kind: 'client' })
  }

  /** The time that the called object measured. */
  within(
    { spanId: parentSpanId }: Tracing,
    span: Pick<Span, 'name' | 'beganAtMs' | 'endedAtMs' | 'failed' | 'attributes'>,
  ): void {
    const { trace } = this
    if (trace === undefined || this.#spans.length >= TRACE_SPANS_MAX) return
    const { traceId } = trace
    this.#spans.push({ ...span, traceId, spanId: newSpanId(randomBytes), parentSpanId, kind: 'server' })
  }

  /** Returns all spans, that of the request first. */
  spans(own: Pick<Span, 'name' | 'endedAtMs' | 'failed' | 'attributes'>): readonly Span[] {
    const { trace, parentSpanId, beganAtMs } = this
    if (trace === undefined) return []
    const { traceId, spanId } = trace
    return [{ ...own, traceId, spanId, parentSpanId, kind: 'server', beganAtMs }, ...this.#spans]
  }
}
