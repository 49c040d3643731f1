// Chooses the requests that are traced, and sends their spans to the collector, in one request after the answer.

import { FULL, take } from '../../../protocol/core/base/token-bucket.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import {
  TRACE_EXPORT_TIMEOUT_MS,
  TRACE_EXPORTS_MAX,
  TRACED_PER_SECOND,
} from '../../../protocol/core/edge/trace/limits.ts'
import { exportRequest, type Span } from '../../../protocol/core/edge/trace/otlp.ts'
import {
  newSpanId,
  newTraceId,
  parseTraceparent,
  TRACE_HEADER,
  type TraceContext,
} from '../../../protocol/core/edge/trace/trace-context.ts'
import type { Settings } from '../settings/settings.ts'
import { counters, type EXPORT_ENDS, isolate } from './counters.ts'
import { RequestMeter, randomBytes } from './request-meter.ts'

export type TraceSettings = Pick<Settings, 'TRACE_SAMPLE' | 'TRACE_COLLECTOR' | 'TRACE_HEADERS'>

const RATE = { perSecond: TRACED_PER_SECOND, burst: TRACED_PER_SECOND }
let paidUntilMs = FULL

/** Traces a share of all requests, and those that the client traces, up to a limit per second. If the share is 0, nothing is traced. */
export function meterFor(
  request: Request,
  { TRACE_SAMPLE: sample }: TraceSettings,
  nowMs: number,
): RequestMeter {
  if (sample === 0) return new RequestMeter(nowMs)
  const asked = askedOf(request)
  if (asked?.sampled !== true && Math.random() >= sample) return new RequestMeter(nowMs)
  const taken = take(paidUntilMs, RATE, 1, nowMs)
  if (!taken.ok) return new RequestMeter(nowMs)
  paidUntilMs = taken.paidUntilMs
  const traceId = asked?.traceId ?? newTraceId(randomBytes)
  return new RequestMeter(nowMs, { traceId, spanId: newSpanId(randomBytes), sampled: true }, asked?.spanId)
}

/** From the header, or from the URL of sockets, because browsers cannot set headers for those. */
function askedOf({ headers, url }: Request): TraceContext | undefined {
  return parseTraceparent(headers.get(TRACE_HEADER) ?? new URL(url).searchParams.get(TRACE_HEADER))
}

let underWay = 0

/** Returns a promise while spans are sent, and undefined if there is nothing to send. */
export function exportSpans(
  { TRACE_COLLECTOR: collector, TRACE_HEADERS: headers }: TraceSettings,
  spans: readonly Span[],
): Promise<unknown> | undefined {
  if (collector === '' || spans.length === 0) return undefined
  if (underWay >= TRACE_EXPORTS_MAX) {
    count('dropped')
    return undefined
  }
  underWay++
  return post(collector, headers, spans)
    .then(count)
    .finally(() => underWay--)
}

async function post(
  collector: string,
  headers: TraceSettings['TRACE_HEADERS'],
  spans: readonly Span[],
): Promise<(typeof EXPORT_ENDS)[number]> {
  const service = {
    'service.name': 'waypost',
    'service.version': VERSION,
    'service.instance.id': isolate().name,
  }
  try {
    const answer = await fetch(collector, {
      method: 'POST',
      headers: { ...headers, 'Content-Type': 'application/json' },
      body: JSON.stringify(exportRequest(service, spans)),
      // No redirects, because they would get the collector's headers.
      redirect: 'manual',
      signal: AbortSignal.timeout(TRACE_EXPORT_TIMEOUT_MS),
    })
    await answer.body?.cancel()
    return answer.ok ? 'exported' : 'failed'
  } catch {
    return 'failed'
  }
}

function count(end: (typeof EXPORT_ENDS)[number]): void {
  counters.exports.add(`outcome="${end}"`)
}
