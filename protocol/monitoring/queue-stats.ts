// Computes the two parts of the response of /network/queue/stats: the messages that wait in the
// queues of clients, and those that wait in mailboxes. Both are read from sums of *gauges*, the
// current values that objects report. A queue's *depth* is the number of messages in it.

import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import { HOUR_MS } from '../core/base/units.ts'
import type { Metrics } from '../core/edge/metrics.ts'
import { MAIL_REFUSALS } from '../mail/put-request.ts'
import { type QueueDepth, totalDepth } from './condition.ts'
import { countSources, listLabels, readMetric } from './metrics.ts'

export interface ClientQueues {
  /** The total of all priorities. */
  readonly depth: number
  /** The depth of each priority. */
  readonly queueDepth: QueueDepth
  /** The number of clients that have messages waiting. */
  readonly backloggedPeers: number
}

export interface QueueStats extends ClientQueues {
  readonly mail: ReturnType<typeof computeMailStats> & {
    /** How old these numbers may be. The metrics service adds this, because it caches the sum. */
    readonly staleMsMax: number
  }
}

/** Returns what waits in the priority queues of all clients, from the sum of the rooms' gauges. */
export function computeClientQueues(roomSum: Metrics): ClientQueues {
  const depthByPriority = byKey(PRIORITIES, (priority) => readMetric(roomSum, 'queued', priority))

  return {
    depth: totalDepth(depthByPriority),
    queueDepth: depthByPriority,
    backloggedPeers: readMetric(roomSum, 'backlogged'),
  }
}

function byKey<Key extends string, Value>(keys: readonly Key[], value: (key: Key) => Value) {
  return Object.fromEntries(keys.map((key) => [key, value(key)])) as Record<Key, Value>
}

/** `sum` is the total of all mailboxes' gauges (`gauges` in protocol/mail/mailbox/machine.ts). */
export function computeMailStats(sum: Metrics, nowMs: number) {
  const countMessages = (priority?: Priority) => ({
    depth: readMetric(sum, 'depth', priority),
    accepted: readMetric(sum, 'accepted', priority),
    delivered: readMetric(sum, 'delivered', priority),
    acknowledged: readMetric(sum, 'acknowledged', priority),
    expired: readMetric(sum, 'expired', priority),
  })

  const oldestAge = estimateOldestAge(sum, nowMs)

  return {
    mailboxes: countSources(sum),
    total: {
      ...countMessages(),
      bytes: readMetric(sum, 'bytes'),
      oldestAgeMs: oldestAge?.minMs ?? null,
      oldestAgeMsMax: oldestAge?.maxMs ?? null,
      known: readMetric(sum, 'known'), // Duplicates, which were sent to a mailbox more than once.
      refused: readMetric(sum, 'refused'),
    },
    priorities: byKey(PRIORITIES, countMessages),
    refused: byKey([...MAIL_REFUSALS], (reason) => readMetric(sum, 'refused', reason)),
  }
}

/**
 * Returns the lowest and highest possible age of the oldest message. They are an hour apart,
 * because mailboxes report only the hour in which their oldest message arrived.
 */
function estimateOldestAge(
  sum: Metrics,
  nowMs: number,
): { minMs: number; maxMs: number } | undefined {
  const hours = listLabels(sum, 'oldestHour').map(Number)
  if (hours.length === 0) {
    return undefined
  }

  const sinceHourBeganMs = nowMs - Math.min(...hours) * HOUR_MS
  return {
    minMs: Math.max(0, sinceHourBeganMs - HOUR_MS),
    maxMs: Math.max(0, sinceHourBeganMs),
  }
}
