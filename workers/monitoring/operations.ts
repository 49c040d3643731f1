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
  'a webhook that gets each alert as JSON with a `text`, such as one of Slack. Without it, only the dashboard shows alerts',
  (name, given) => {
    const url = URL.canParse(given) ? new URL(given) : undefined
    if (given === '' || (/^https?:$/.test(url?.protocol ?? '') && url?.username === '')) return given
    throw new RangeError(
      `${name} must be an address like https://hooks.example/abc, without a name and password`,
    )
  },
)

const rate = nullable(decimal)
const rates = {
  requests: count,
  errors: described('The share of requests that failed', rate),
  edgeRttMs: described('p95 of the round trip between clients and Cloudflare', rate),
  availability: described("The share of the clients' time with an edge", rate),
  loss: described('The share of messages between peers that were not delivered', rate),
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
        clients: described('In rooms, on average', decimal),
        joins: described('New sockets', count),
        linkRttMs: described('p95', rate),
        direct: described('The share of direct links', rate),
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
    pairs: list(object({ regions: list(text()), rttMs: described('p95 of links', rate), samples: count })),
    paths: list(object({ path: text(), share: rate, meanSeconds: described('Of a link on it', rate) })),
    failedRoutes: causes,
    failedClasses: causes,
    refusals: causes,
    clientErrors: causes,
    hasWebhook: flag,
    alerts: described(
      'The newest first, whatever the range',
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
    answers: { 204: { description: 'The alert is raised' } },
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
