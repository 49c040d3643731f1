// The monitoring feature: health, topology and metrics. It depends on the mail, DHT and blacklist
// features, whose data it includes.

import * as v from 'valibot'
import { REPORT_SETTING } from '../../../protocol/core/edge/report-period.ts'
import type { EdgeFeature } from '../../core/feature.ts'
import type { Json, RouteContext } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { attemptInfo, attemptRoutes, attemptsField } from './attempts.ts'
import { eventRoutes } from './event-stream.ts'
import { writeNetworkGauges } from './gauges.ts'
import { healthRoutes } from './health.ts'
import { countExchange, reportPeriodMs } from './isolate-report.ts'
import { ALERT_URL, operationRoutes } from './operations.ts'
import { getVerdict } from './shared-reads.ts'
import { topologyRoutes } from './topology.ts'

export { raiseAlert, reportPeriodMs } from './isolate-report.ts'

// What this feature adds to GET /v1/bootstrap.
const query = { tab: s.described('The connection id of the caller', v.optional(v.string())) }
const Fields = v.object({
  reportEveryMs: s.described(
    'How often clients should report their links, or 0 to disable reports',
    s.ms,
  ),
  traceSample: s.described(
    'The fraction of messages in rooms that clients should trace',
    s.decimal,
  ),
  attempts: attemptsField,
})

export const monitoring: EdgeFeature = {
  name: 'monitoring',
  settings: { REPORT_EVERY_MS: REPORT_SETTING, ALERT_URL },
  routes: {
    ...healthRoutes,
    ...topologyRoutes,
    ...eventRoutes,
    ...attemptRoutes,
    ...operationRoutes,
  },
  verdict: getVerdict,
  onResponse: countExchange,
  metrics: writeNetworkGauges,
  bootstrap: {
    query,
    fields: Fields.entries,
    async answer(c: RouteContext<{ query: typeof query }>): Promise<Json<typeof Fields>> {
      const { TRACE_COLLECTOR, TRACE_SAMPLE } = c.get('settings')
      const traceSample = TRACE_COLLECTOR === '' ? 0 : TRACE_SAMPLE
      const { attempts } = await attemptInfo(c, c.req.valid('query').tab)
      return { reportEveryMs: reportPeriodMs(c.env), traceSample, attempts }
    },
  },
}
