// Routes for operators: the metrics and alerts of the whole deployment, and a test of the webhook.

import { secret } from '../../protocol/core/edge/settings/setting-types.ts'
import { GOAL_STATES } from '../../protocol/monitoring/goals.ts'
import { RANGES, type RangeName } from '../../protocol/monitoring/limits.ts'
import { metricsService } from '../../protocol/monitoring/service.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import {
  count,
  decimal,
  described,
  flag,
  json,
  list,
  ms,
  nullable,
  object,
  oneOf,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { flushMetrics } from './isolate-report.ts'

const TEST_ALERT = { name: 'test', text: 'An administrator is testing the webhook.', forMs: 10_000 }

export const ALERT_URL = secret(
  "A webhook, such as Slack's, that receives each alert as JSON with a `text` field. Without it, alerts appear only in the dashboard",
  (name, given) => {
    const url = URL.canParse(given) ? new URL(given) : undefined
    if (given === '' || (/^https?:$/.test(url?.protocol ?? '') && url?.username === '')) return given
    throw new RangeError(
      `${name} must be a URL like https://hooks.example/abc, without a username or password`,
    )
  },
)

const rate = nullable(decimal)
const rates = {
  requests: count,
  errors: described('The fraction of requests that failed', rate),
  edgeRttMs: described('p95 of the round trip between clients and Cloudflare', rate),
  availability: described("The fraction of the clients' time during which an edge was reachable", rate),
  loss: described('The fraction of messages between peers that were not delivered', rate),
}
const causes = list(object({ name: text(), count }))

const DeploymentMetrics = object(
  {
    stepMs: ms,
    points: list(
      object({
        atMs: ms,
        ...rates,
        refused: count,
        clients: described('Average number of clients in rooms', decimal),
        joins: described('New sockets', count),
        linkRttMs: described('p95 round-trip time of links', rate),
        direct: described('The fraction of links that are direct', rate),
      }),
    ),
    goals: list(
      object({
        name: text(),
        goal: text(),
        value: text(),
        state: oneOf(GOAL_STATES),
        advice: text(),
        isAlarming: flag,
      }),
    ),
    regions: list(object({ region: text(), ...rates })),
    pairs: list(
      object({
        regions: list(text()),
        rttMs: described('p95 round-trip time of links', rate),
        samples: count,
      }),
    ),
    paths: list(
      object({
        path: text(),
        share: rate,
        meanSeconds: described('Mean time that a link stays on this path', rate),
      }),
    ),
    failedRoutes: causes,
    failedClasses: causes,
    refusals: causes,
    clientErrors: causes,
    hasWebhook: flag,
    alerts: described(
      'All recent alerts regardless of the range, newest first',
      list(object({ name: text(), text: text(), sinceMs: ms, endedAtMs: nullable(ms), isSent: flag })),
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
      range: described('Default: hour', oneOf(Object.keys(RANGES))),
      until: described('The end of the range, in ms since 1970. Default: now', count),
    },
    answers: { 200: json('A metric is null if it has no samples', DeploymentMetrics) },
    handler: deploymentMetrics,
  },
  'POST /network/alerts/test': {
    summary: 'Raise an alert that ends after ten seconds',
    access: 'admin',
    answers: { 204: { description: 'The alert was raised' } },
    async handler(c) {
      await metricsService(c.env).raiseAlert(TEST_ALERT)
      return c.body(null, 204)
    },
  },
}

async function deploymentMetrics(c: EdgeContext): Promise<Response> {
  const { range = 'hour', until } = c.req.query()
  await flushMetrics(c.env)
  const view: TypeOf<typeof DeploymentMetrics> = await metricsService(c.env).deployment(
    range as RangeName,
    until ? Number(until) : undefined,
  )
  return c.json(view, 200, { 'Cache-Control': 'no-store' })
}
