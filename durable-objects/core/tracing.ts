// Exports the trace spans that Durable Objects record themselves, such as the span of accepting a
// socket. RPC calls are traced by the Worker instead, through `EdgeObject.timed`.

import { parseJsonFields } from '../../protocol/core/base/formats/parsing.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import {
  exportRequest,
  newSpanId,
  parseTraceparent,
  type Span,
  TRACE_HEADER,
} from '../../protocol/core/edge/trace.ts'
import { logFailure } from './log-failure.ts'
import { postJson } from './post-json.ts'

/** The deployment's tracing settings, which the Worker has already validated. */
export interface TraceSettings {
  readonly TRACE_SAMPLE?: string | number
  readonly TRACE_COLLECTOR?: string
  readonly TRACE_HEADERS?: string
}

/**
 * How long an object waits for the trace collector. The Worker waits longer, but an object is
 * billed while it waits and cannot hibernate.
 */
const EXPORT_TIMEOUT_MS = 2_000

/** Handles a request, and exports a span if the request is traced. */
export function tracedFetch(
  ctx: DurableObjectState,
  settings: TraceSettings,
  className: string,
  request: Request,
  handle: () => Response | Promise<Response>,
): Response | Promise<Response> {
  const parent = parseTraceparent(request.headers.get(TRACE_HEADER))
  if (parent?.sampled !== true || !settings.TRACE_COLLECTOR) {
    return handle()
  }

  const beganAtMs = Date.now()
  const recordSpan = (status: number) => {
    const span = {
      traceId: parent.traceId,
      spanId: newSpanId((length) => crypto.getRandomValues(new Uint8Array(length))),
      parentSpanId: parent.spanId,
      name: `${className} accepts a socket`,
      kind: 'server',
      beganAtMs,
      endedAtMs: Date.now(),
      failed: status >= 500,
      attributes: { 'http.response.status_code': status },
    } as const

    ctx.waitUntil(exportSpans(settings, 'waypost', [span]))
  }

  const onResponse = (response: Response) => {
    recordSpan(response.status)
    return response
  }

  const onError = (error: unknown): never => {
    recordSpan(500)
    throw error
  }

  // A synchronous handler stays synchronous, so that sockets are accepted in arrival order.
  try {
    const response = handle()
    return response instanceof Promise ? response.then(onResponse, onError) : onResponse(response)
  } catch (error) {
    return onError(error)
  }
}

/**
 * Sends spans to the collector, if there is one. The collector lists them under `serviceName`.
 */
export async function exportSpans(
  settings: TraceSettings,
  serviceName: string,
  spans: Span[],
): Promise<void> {
  const { TRACE_COLLECTOR, TRACE_HEADERS = '' } = settings
  if (!TRACE_COLLECTOR) {
    return
  }

  const service = { 'service.name': serviceName, 'service.version': VERSION }
  const body = exportRequest(service, spans)

  try {
    await postJson(TRACE_COLLECTOR, body, EXPORT_TIMEOUT_MS, parseJsonFields(TRACE_HEADERS))
  } catch (error) {
    // Tracing is best effort, so we do not try again.
    logFailure('spans could not be sent to the collector', error)
  }
}
