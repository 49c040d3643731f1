// Routes for operators: the metrics and alerts of the whole deployment, and a test of the webhook.

import * as v from 'valibot'
import { secret } from '../../../protocol/core/edge/settings/setting-types.ts'
import { GOAL_STATES } from '../../../protocol/features/monitoring/goals.ts'
import { RANGES, type RangeName } from '../../../protocol/features/monitoring/limits.ts'
import { metricsService } from '../../../protocol/features/monitoring/service.ts'
import type { Routes } from '../../core/feature.ts'
import { route } from '../../core/route.ts'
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

const nullableNumber = v.nullable(s.decimal)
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
const causes = v.array(v.object({ name: v.string(), count: s.count }))

const DeploymentMetrics = s.titled('DeploymentMetrics', {
  stepMs: s.ms,
  estimated: s.described(
    'The fields of `points` and `regions` that are estimates, as are the goals that use them',
    v.array(v.string()),
  ),
  points: v.array(
    v.object({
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
  goals: v.array(
    v.object({
      name: v.string(),
      goal: v.string(),
      value: v.string(),
      state: v.picklist(GOAL_STATES),
      advice: v.string(),
      isAlarming: v.boolean(),
    }),
  ),
  regions: v.array(v.object({ region: v.string(), ...rates })),
  pairs: v.array(
    v.object({
      regions: v.array(v.string()),
      rttMs: s.described('p95 round-trip time of links', nullableNumber),
      samples: s.count,
    }),
  ),
  paths: v.array(
    v.object({
      path: v.string(),
      share: nullableNumber,
      meanSeconds: s.described('Mean time that a link stays on this path', nullableNumber),
    }),
  ),
  failedRoutes: causes,
  failedClasses: causes,
  refusals: causes,
  clientErrors: causes,
  hasWebhook: v.boolean(),
  alerts: s.described(
    'All recent alerts regardless of the range, newest first',
    v.array(
      v.object({
        name: v.string(),
        text: v.string(),
        sinceMs: s.ms,
        endedAtMs: v.nullable(s.ms),
        isSent: v.boolean(),
      }),
    ),
  ),
})

export const operationRoutes: Routes = {
  'GET /network/metrics': route({
    summary: 'The metrics and alerts of the whole deployment',
    access: 'viewer',
    priority: 'critical',
    query: {
      range: v.optional(v.picklist(Object.keys(RANGES) as RangeName[]), 'hour'),
      until: s.described(
        'The end of the range, in ms since 1970. Default: now',
        v.optional(s.count),
      ),
    },
    responses: { 200: s.json('A metric is null if it has no samples', DeploymentMetrics) },
    async handler(c) {
      const { range, until } = c.req.valid('query')
      // Send this isolate's pending counts first, so that the answer includes them.
      await flushMetrics(c.env, 'edge')

      return c.json(await metricsService(c.env).deployment(range, until))
    },
  }),
  'POST /network/alerts/test': route({
    summary: 'Raise an alert that ends after ten seconds',
    access: 'admin',
    responses: { 204: { description: 'The alert was raised' } },
    async handler(c) {
      await metricsService(c.env).raiseAlert(TEST_ALERT)
      return c.body(null, 204)
    },
  }),
}
