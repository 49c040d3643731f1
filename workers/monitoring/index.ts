// The monitoring feature: health, topology and metrics. It depends on the mail, DHT and blacklist features, whose data it includes.

import { REPORT_SETTING } from '../../protocol/core/edge/report-period.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { metricsService } from '../../protocol/monitoring/service.ts'
import type { EdgeContext, EdgeFeature } from '../core/feature.ts'
import { described, ms, text } from '../core/schema.ts'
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
    query: { tab: described('The connection id of the caller', text()) },
    fields: {
      reportEveryMs: described('How often clients should report their links, or 0 to disable reports', ms),
      attempts: attemptsField,
    },
    answer: async (c) => ({ reportEveryMs: reportPeriodMs(c.env), ...(await attemptInfo(c)) }),
  },
}
