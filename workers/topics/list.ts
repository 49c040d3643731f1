// The monitoring route that lists a network's largest topics, as their relay objects last reported
// them to the metrics service.

import { METRICS_SERVICE, type SourceService } from '../../protocol/core/edge/metrics.ts'
import { serviceClient } from '../../protocol/core/edge/service-object.ts'
import { TOPICS_LISTED_MAX } from '../../protocol/topics/summary.ts'
import type { Route } from '../core/feature.ts'
import * as s from '../core/schema.ts'

const Topic = s.object(
  {
    name: s.text(),
    hasPassword: s.flag,
    size: s.described('Subscribers', s.count),
    messagesPerSecond: s.described('Average rate between the last two reports', {
      type: 'number',
      minimum: 0,
    }),
    objects: s.described('Relay objects', s.count),
    regions: s.described(
      'Regions that have their own relay object, not counting the root',
      s.list(s.text()),
    ),
    reportedAtMs: s.described('Time of the last report. Idle topics do not report', s.ms),
  },
  'Topic',
)

export const topicListRoute: Route = {
  summary: "List a network's topics with their size, message rate and topology",
  access: 'viewer',
  query: { network: s.networkName },
  responses: {
    200: s.json(
      `The ${TOPICS_LISTED_MAX} largest`,
      s.object({ atMs: s.ms, total: s.count, topics: s.list(Topic) }),
    ),
  },
  async handler(c) {
    const service = serviceClient<SourceService>(c.env, METRICS_SERVICE)
    const { details, total } = await service.largest('topic', c.get('network'), TOPICS_LISTED_MAX)

    return c.json({ atMs: Date.now(), total, topics: details })
  },
}
