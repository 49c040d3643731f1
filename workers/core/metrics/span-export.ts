// Sends the spans of a traced request to the OpenTelemetry collector. An export that fails is
// counted in the metrics, and is not repeated.

import { VERSION } from '../../../protocol/core/base/version.ts'
import {
  TRACE_EXPORT_TIMEOUT_MS,
  TRACE_EXPORTS_MAX,
} from '../../../protocol/core/edge/trace/limits.ts'
import { exportRequest, type Span } from '../../../protocol/core/edge/trace/otlp.ts'
import { counters, type EXPORT_OUTCOMES } from './counters.ts'
import { ensureIsolateStarted } from './isolate.ts'
import type { TraceSettings } from './request-meter.ts'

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
