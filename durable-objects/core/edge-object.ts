// `EdgeObject` is the base class of all the edge's Durable Objects. When an object starts, it lets
// each enabled feature (an optional part of the edge, such as backups) attach a part to it.
//
// This file also handles tracing. When an object accepts a traced socket, it exports the span
// itself. For a traced RPC call, it returns its timing to the Worker instead.

import { DurableObject } from 'cloudflare:workers'
import { parseJsonFields } from '../../protocol/core/base/json.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import { exportRequest, type Span } from '../../protocol/core/edge/trace/otlp.ts'
import {
  newSpanId,
  parseTraceparent,
  TRACE_HEADER,
} from '../../protocol/core/edge/trace/trace-context.ts'
import type { ObjectFeature, ObjectPart } from './feature.ts'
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

/**
 * Handles a request, and exports a span if the request is traced.
 */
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
  const recordSpan = (response: Response) => {
    const span = {
      traceId: parent.traceId,
      spanId: newSpanId((length) => crypto.getRandomValues(new Uint8Array(length))),
      parentSpanId: parent.spanId,
      name: `${className} accepts a socket`,
      kind: 'server',
      beganAtMs,
      endedAtMs: Date.now(),
      failed: false,
      attributes: { 'http.response.status_code': response.status },
    } as const

    ctx.waitUntil(exportSpans(settings, 'waypost', [span]))
    return response
  }

  // A synchronous handler stays synchronous, so that sockets are accepted in arrival order.
  const response = handle()
  return response instanceof Promise ? response.then(recordSpan) : recordSpan(response)
}

/**
 * Sends spans to the collector, if there is one. `name` is the service under which the collector
 * lists them.
 */
export async function exportSpans(
  settings: TraceSettings,
  name: string,
  spans: Span[],
): Promise<void> {
  const { TRACE_COLLECTOR, TRACE_HEADERS = '' } = settings
  if (!TRACE_COLLECTOR) {
    return
  }

  // Tracing is best effort, so a lost span is ignored.
  const service = { 'service.name': name, 'service.version': VERSION }
  const body = exportRequest(service, spans)
  await postJson(TRACE_COLLECTOR, body, EXPORT_TIMEOUT_MS, parseJsonFields(TRACE_HEADERS))
}

export class EdgeObject<Settings> extends DurableObject<Settings> {
  /**
   * The enabled features. They are added at startup by workers/index.ts, or by the entry points of
   * `waypost/edge`.
   */
  static readonly features: ObjectFeature[] = []
  /** Each feature's part of this object, keyed by feature name. */
  readonly #parts = new Map<string, ObjectPart>()

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    for (const { name, attach } of EdgeObject.features) {
      const part = attach?.(ctx, env, new.target)
      if (part !== undefined) {
        this.#parts.set(name, part)
      }
    }
  }

  /** Forwards a request from the Worker to a feature's part of this object. */
  requestFeature(feature: string, query: unknown): unknown {
    return this.#parts.get(feature)?.request?.(query)
  }

  /**
   * Calls a method and measures how long it takes. The Worker calls `timed` only for traced
   * requests.
   */
  async timed(method: string, args: readonly unknown[]): Promise<TimedAnswer> {
    const beganAtMs = Date.now()
    const implementation = (this as unknown as Record<string, Method | undefined>)[method]
    if (typeof implementation !== 'function') {
      throw new TypeError(`this object has no method ${method}`)
    }

    const answer = await implementation.apply(this, [...args])
    return { answer, beganAtMs, endedAtMs: Date.now() }
  }
}

type Method = (...args: readonly unknown[]) => unknown

interface TimedAnswer {
  readonly answer: unknown
  readonly beganAtMs: number
  readonly endedAtMs: number
}
