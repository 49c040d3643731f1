// Routes for operators: the metrics and alerts of the whole deployment, and a test of the webhook.

import { secret } from '../../../protocol/core/edge/settings/setting-types.ts'
import { GOAL_STATES } from '../../../protocol/features/monitoring/goals.ts'
import { RANGES, type RangeName } from '../../../protocol/features/monitoring/limits.ts'
import { metricsService } from '../../../protocol/features/monitoring/service.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'
import { flushMetrics } from './isolate-report.ts'

const TEST_ALERT = { name: 'test', text: 'An administrator is testing the webhook.', forMs: 10_000 }

export const ALERT_URL = secret(
  "A webhook, such as Slack's, that receives each alert as JSON with a `text` field. Without it, alerts appear only in the dashboard",
  (name, raw) => {
    const url = URL.canParse(raw) ? new URL(raw) : undefined
    const isHttp = url?.protocol === 'http:' || url?.protocol === 'https:'
    const isValid = isHttp && url.username === '' && url.password === ''
    if (raw === '' || isValid) {
      return raw
    }

    throw new RangeError(
      `${name} must be a URL like https://hooks.example/abc, without a username or password`,
    )
  },
)

const nullableNumber = s.nullable(s.decimal)
const rates = {
  requests: s.described('Estimated, because sparse successful requests are sampled', s.count),
  errors: s.described(
    'The failed requests, which are all counted, as a fraction of `requests`',
    nullableNumber,
  ),
  edgeRttMs: s.described('p95 of the round trip between clients and Cloudflare', nullableNumber),
  availability: s.described(
    "The fraction of the clients' time during which an edge was reachable",
    nullableNumber,
  ),
  loss: s.described(
    'The fraction of messages between peers that were not acknowledged',
    nullableNumber,
  ),
}
const causes = s.list(s.object({ name: s.text(), count: s.count }))

const DeploymentMetrics = s.object(
  {
    stepMs: s.ms,
    estimated: s.described(
      'The fields of `points` and `regions` that are estimates, as are the goals that use them',
      s.list(s.text()),
    ),
    points: s.list(
      s.object({
        atMs: s.ms,
        ...rates,
        refused: s.count,
        clients: s.described(
          'Estimated number of clients in rooms, or the current number if the step is not over yet',
          s.decimal,
        ),
        joins: s.described('New sockets', s.count),
        linkRttMs: s.described('p95 round-trip time of links', nullableNumber),
        direct: s.described('The fraction of links that are direct', nullableNumber),
      }),
    ),
    goals: s.list(
      s.object({
        name: s.text(),
        goal: s.text(),
        value: s.text(),
        state: s.oneOf(GOAL_STATES),
        advice: s.text(),
        isAlarming: s.flag,
      }),
    ),
    regions: s.list(s.object({ region: s.text(), ...rates })),
    pairs: s.list(
      s.object({
        regions: s.list(s.text()),
        rttMs: s.described('p95 round-trip time of links', nullableNumber),
        samples: s.count,
      }),
    ),
    paths: s.list(
      s.object({
        path: s.text(),
        share: nullableNumber,
        meanSeconds: s.described('Mean time that a link stays on this path', nullableNumber),
      }),
    ),
    failedRoutes: causes,
    failedClasses: causes,
    refusals: causes,
    clientErrors: causes,
    hasWebhook: s.flag,
    alerts: s.described(
      'All recent alerts regardless of the range, newest first',
      s.list(
        s.object({
          name: s.text(),
          text: s.text(),
          sinceMs: s.ms,
          endedAtMs: s.nullable(s.ms),
          isSent: s.flag,
        }),
      ),
    ),
  },
  'DeploymentMetrics',
)

export const operationRoutes: Routes = {
  'GET /network/metrics': {
    summary: 'The metrics and alerts of the whole deployment',
    access: 'viewer',
    priority: 'critical',
    query: {
      range: s.described('Default: hour', s.oneOf(Object.keys(RANGES))),
      until: s.described('The end of the range, in ms since 1970. Default: now', s.count),
    },
    responses: { 200: s.json('A metric is null if it has no samples', DeploymentMetrics) },
    handler: deploymentMetrics,
  },
  'POST /network/alerts/test': {
    summary: 'Raise an alert that ends after ten seconds',
    access: 'admin',
    responses: { 204: { description: 'The alert was raised' } },
    async handler(c) {
      await metricsService(c.env).raiseAlert(TEST_ALERT)
      return c.body(null, 204)
    },
  },
}

async function deploymentMetrics(c: EdgeContext): Promise<Response> {
  const { range = 'hour', until } = c.req.query()
  // Send this isolate's pending counts first, so that the answer includes them.
  await flushMetrics(c.env, 'edge')

  const untilMs = until ? Number(until) : undefined
  const service = metricsService(c.env)
  const view: s.TypeOf<typeof DeploymentMetrics> = await service.deployment(
    range as RangeName,
    untilMs,
  )

  return c.json(view)
}
