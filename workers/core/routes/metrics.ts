// Serves this isolate's metrics in the Prometheus text format. Features add the metrics of any
// networks that the request names.

import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import type { BreakerTable } from '../../../protocol/core/edge/circuit-breaker/breaker-table.ts'
import {
  BREAKER_STATES,
  HEALTHS,
} from '../../../protocol/core/edge/circuit-breaker/circuit-breaker.ts'
import { METRICS_NETWORKS_MAX } from '../../../protocol/core/edge/trace/limits.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { admissionContext } from '../admission-context.ts'
import type { EdgeContext, Routes } from '../feature.ts'
import { getBreakers, objectClasses } from '../metrics/breakers.ts'
import { counters } from '../metrics/counters.ts'
import { ensureIsolateStarted } from '../metrics/isolate.ts'
import { type Labels, labels, MetricsPage, NO_LABELS } from '../metrics/prometheus.ts'
import { shedder } from '../middleware/load-shedding.ts'
import * as s from '../schema.ts'

const CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

export const metricsRoutes: Routes = {
  'GET /metrics': {
    summary: 'Get the metrics of this isolate in the Prometheus format',
    // Operators need metrics most when the edge is overloaded.
    priority: 'critical',
    access: 'viewer',
    query: {
      network: s.described(
        `Adds metrics of this network. Up to ${METRICS_NETWORKS_MAX} may be named`,
        s.list(s.networkName, { maxItems: METRICS_NETWORKS_MAX }),
      ),
    },
    responses: {
      200: {
        description: 'Prometheus text format, version 0.0.4',
        content: { 'text/plain': s.text() },
      },
    },
    errors: { 400: ['bad-name'] },
    handler: serveMetrics,
  },
}

async function serveMetrics(c: EdgeContext): Promise<Response> {
  const networks = [...new Set(c.req.queries('network') ?? [])]
  const nowMs = Date.now()
  const { name, startedAtMs } = ensureIsolateStarted()
  const page = new MetricsPage(labels({ isolate: name }))

  const build = labels({ version: VERSION, wire: WIRE_VERSION })
  page.gauge('waypost_build_info', 'The software and wire protocol versions.', [[build, 1]])

  const startedAtSeconds = startedAtMs / 1_000
  page.gauge(
    'waypost_isolate_start_time_seconds',
    'Unix time at which this isolate handled its first request.',
    [[NO_LABELS, startedAtSeconds]],
  )

  const { difficultyForLoad } = await admissionContext(c.env)
  page.gauge('waypost_proof_of_work_bits', 'Current difficulty of the proof of work, in bits.', [
    [NO_LABELS, difficultyForLoad(nowMs)],
  ])

  writeRequests(page)
  writeObjects(page, nowMs)

  if (networks.length > 0) {
    for (const feature of c.get('features')) {
      await feature.metrics?.(c, page, networks)
    }
  }

  return c.body(page.text, 200, { 'Content-Type': CONTENT_TYPE })
}

function writeRequests(page: MetricsPage): void {
  const {
    requests,
    requestDurations,
    refusals,
    socketUpgrades,
    shed,
    passesIssued,
    traceExports,
    suppressedLogLines,
  } = counters
  page.counter(
    'waypost_http_requests_total',
    'HTTP requests handled, by method, route and status.',
    requests,
  )

  page.histogram(
    'waypost_http_request_duration_seconds',
    'HTTP request duration, by route.',
    requestDurations,
  )

  page.gauge(
    'waypost_http_requests_in_flight',
    'Requests in progress, by priority.',
    PRIORITIES.map((priority) => [labels({ priority }), shedder.inFlight.count(priority)]),
  )

  page.counter('waypost_shed_total', 'Requests refused by load shedding.', shed)
  page.counter(
    'waypost_refusals_total',
    'Refused requests, by error code and by whether they were refused over HTTP, over a socket, or early by the load shedder.',
    refusals,
  )

  page.counter(
    'waypost_upgrades_total',
    'WebSocket upgrades, by route and outcome.',
    socketUpgrades,
  )
  page.counter(
    'waypost_passes_issued_total',
    'Passes issued, with or without a proof of work.',
    passesIssued,
  )

  page.counter('waypost_trace_exports_total', 'Trace exports, by outcome.', traceExports)
  page.counter(
    'waypost_log_lines_suppressed_total',
    'Log lines dropped by the rate limit.',
    suppressedLogLines,
  )
}

function writeObjects(page: MetricsPage, nowMs: number): void {
  page.counter(
    'waypost_object_calls_total',
    'Durable Object calls, by class and outcome.',
    counters.objectCalls,
  )

  page.histogram(
    'waypost_object_call_duration_seconds',
    'Durable Object call duration, by class.',
    counters.objectCallDurations,
  )

  page.gauge(
    'waypost_breaker_state',
    'Circuit breaker state of each class. The current state has the value 1.',
    perClass('state', (breakers) => markCurrent(BREAKER_STATES, breakers.state)),
  )

  page.gauge(
    'waypost_failing_objects',
    'Objects that failed recently, by the state of their circuit breakers.',
    perClass('state', (breakers) => breakers.countFailingObjects()),
  )

  page.gauge(
    'waypost_dependency_health',
    'Health of each class. The current status has the value 1.',
    perClass('health', (breakers) => markCurrent(HEALTHS, breakers.health(nowMs))),
  )
}

type Gauges = Readonly<Record<string, number>>

/** Returns one series for each class of objects and each key of its gauges. */
function perClass(label: string, readGauges: (breakers: BreakerTable) => Gauges) {
  const series: [Labels, number][] = []

  for (const objectClass of objectClasses()) {
    for (const [key, value] of Object.entries(readGauges(getBreakers(objectClass)))) {
      series.push([labels({ class: objectClass, [label]: key }), value])
    }
  }

  return series
}

/** Prometheus represents an enum as one gauge for each state, of which the current one is 1. */
function markCurrent(states: readonly string[], current: string): Gauges {
  return Object.fromEntries(states.map((state) => [state, state === current ? 1 : 0]))
}
