// Computes the metrics that one mailbox reports to its operator.

import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { HOUR_MS } from '../../core/base/units.ts'
import { addMetric, type Metrics } from '../../core/edge/metrics.ts'
import type { EnvelopeIndex } from './envelope-index.ts'
import type { EnvelopeEntry } from './types.ts'

/**
 * Adds the current contents of a mailbox to its event counts. `expired` are the envelopes that have
 * left the index, but have not been deleted and counted yet.
 */
export function mailboxGauges(
  counts: Metrics,
  index: EnvelopeIndex,
  expired: Iterable<EnvelopeEntry>,
): Metrics {
  const gauges: Metrics = { ...counts, bytes: index.usage.total.bytes }

  // Accepted envelopes have no stored counter. Each one is either still here or has been deleted.
  for (const priority of PRIORITIES) {
    const depth = index.count(priority)
    const deleted = (gauges[`acknowledged ${priority}`] ?? 0) + (gauges[`expired ${priority}`] ?? 0)
    addMetric(gauges, `depth ${priority}`, depth)
    addMetric(gauges, `accepted ${priority}`, depth + deleted)
  }

  for (const { priority } of expired) {
    addMetric(gauges, `accepted ${priority}`)
  }

  const oldestOfEach = PRIORITIES.flatMap((priority) => index.first(priority, 0)?.storedAtMs ?? [])
  if (oldestOfEach.length > 0) {
    addMetric(gauges, `oldestHour ${Math.floor(Math.min(...oldestOfEach) / HOUR_MS)}`)
  }

  return gauges
}
