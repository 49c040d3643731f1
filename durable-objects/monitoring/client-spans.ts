// Turns the spans that clients report to their room into spans for the trace collector.

import { toHex } from '../../protocol/core/base/encoding.ts'
import type { Span } from '../../protocol/core/edge/trace.ts'
import type { ReportedSpan } from '../../protocol/monitoring/telemetry.ts'
import type { ObservedRoom } from '../core/feature.ts'
import { exportSpans, type TraceSettings } from '../core/tracing.ts'

/** Sends the spans to the collector in the background, unless tracing is off. */
export function exportClientSpans(
  room: Pick<ObservedRoom, 'ctx' | 'env'>,
  reported: readonly ReportedSpan[],
  region: string,
  nowMs: number,
): void {
  const settings = room.env as TraceSettings
  if (reported.length > 0 && Number(settings.TRACE_SAMPLE) > 0) {
    const spans = reported.map((span) => toTraceSpan(span, region, nowMs))
    room.ctx.waitUntil(exportSpans(settings, 'waypost-client', spans))
  }
}

/**
 * Converts a span that a client has reported for one message into a trace span. The sender's span
 * takes its id from the message's id, so that the receivers can name it as their parent. For
 * privacy, spans contain no peer ids.
 */
function toTraceSpan(span: ReportedSpan, region: string, nowMs: number): Span {
  const { id, type, isSender, outcome, agoMs } = span
  const receiving = type === 'task' ? 'run' : 'receive'
  const senderSpanId = toHex(id.subarray(0, 8))

  return {
    traceId: toHex(id),
    spanId: isSender ? senderSpanId : toHex(crypto.getRandomValues(new Uint8Array(8))),
    parentSpanId: isSender ? undefined : senderSpanId,
    name: `${isSender ? 'send' : receiving} ${type}`,
    kind: isSender ? 'client' : 'server',
    beganAtMs: nowMs - agoMs,
    endedAtMs: Math.min(nowMs, nowMs - agoMs + span.durationMs),
    failed: outcome === 'failed',
    attributes: {
      'waypost.region': region,
      'waypost.message.type': type,
      'waypost.message.size': span.bytes,
      ...((outcome === 'direct' || outcome === 'relay') && { 'waypost.via': outcome }),
    },
  }
}
