
import { bookkeeper } from '../../protocol/core/edge/bookkeeper.ts'
import { METRICS_SERVICE, type SourceService } from '../../protocol/core/edge/metrics.ts'
import { TOPICS_LISTED_MAX } from '../../protocol/topics/summary.ts'
import type { Route } from '../core/feature.ts'
import { count, described, flag, json, list, ms, networkName, object, text } from '../core/schema.ts'

const Topic = object(
  {
    name: text(),
    hasPassword: flag,
    size: described('Subscribers', count),
    messagesPerSecond: described('Average rate between the last two reports', { type: 'number', minimum: 0 }),
    objects: described('Relay objects', count),
    regions: described('Regions that have their own relay object, not counting the root', list(text())),
    reportedAtMs: described('Time of the last report. Idle topics do not report', ms),
  },
  'Topic',
)

export const topicListRoute: Route = {
  summary: "List a network's topics with their size, message rate and topology",
  access: 'viewer',
  query: { network: networkName },
  answers: {
    200: json(`The ${TOPICS_LISTED_MAX} largest`, object({ atMs: ms, total: count, topics: list(Topic) })),
  },
  async handler(c) {
    const service = bookkeeper<SourceService>(c.env, METRICS_SERVICE)
    const { details: topics, total } = await service.largest('topic', c.get('network'), TOPICS_LISTED_MAX)
    return c.json({ atMs: Date.now(), total, topics }, 200, { 'Cache-Control': 'no-store' })
  },
}
