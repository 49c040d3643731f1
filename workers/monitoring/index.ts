// The monitoring feature: health, topology and metrics. It depends on the mail, DHT and blacklist features, whose data it includes.

import { REPORT_SETTING } from '../../protocol/core/edge/report-period.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { metricsService } from '../../protocol/monitoring/service.ts'
import type { EdgeContext, EdgeFeature } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { attemptInfo, attemptRoutes, attemptsField } from './attempts.ts'
import { eventRoutes } from './event-stream.ts'
import { healthRoutes } from './health.ts'
import { countExchange, reportPeriodMs } from './isolate-report.ts'
import { ALERT_URL, operationRoutes } from './operations.ts'
import { writeNetworks } from './prometheus.ts'
import { topologyRoutes } from './topology.ts'

export { raiseAlert, reportPeriodMs } from './isolate-report.ts'

export const monitoring: EdgeFeature = {
  name: 'monitoring',
  settings: { REPORT_EVERY_MS: REPORT_SETTING, ALERT_URL },
  routes: { ...healthRoutes, ...topologyRoutes, ...eventRoutes, ...attemptRoutes, ...operationRoutes },
  answered: countExchange,
  async roomsOf(c, network, peer) {
    const { rooms } = await metricsService(c.env).peer(network, peerIdText(peer))
    return rooms.map(({ name }) => name)
  },
  metrics: (c, page, networks) => writeNetworks(c as EdgeContext, page, networks),
  bootstrap: {
    query: { tab: s.described('The connection id of the caller', s.text()) },
    fields: {
      reportEveryMs: s.described(
        'How often clients should report their links, or 0 to disable reports',
        s.ms,
      ),
      attempts: attemptsField,
    },
    answer: async (c) => ({ reportEveryMs: reportPeriodMs(c.env), ...(await attemptInfo(c)) }),
  },
}
