// Builds the response of /network/queue/stats: the messages that wait in the queues of clients, and
// in mailboxes. Both are read from sums of *gauges*, the current values that objects report.

import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import { HOUR_MS } from '../core/base/units.ts'
import type { Metrics } from '../core/edge/metrics.ts'
import { MAIL_REFUSALS } from '../mail/put-request.ts'
import { totalDepth } from './condition.ts'
import { listLabels, readCount } from './metrics.ts'

export type MailStats = ReturnType<typeof computeMailStats>
export type QueueStats = ReturnType<typeof computeBacklog> & {
  readonly mail: MailStats & { readonly staleMsMax: number }
}

/** Returns what waits in the priority queues of all clients, from the sum of the rooms' gauges. */
export function computeBacklog(roomSum: Metrics) {
  const queueDepth = byKey(PRIORITIES, (priority) => readCount(roomSum, 'queued', priority))
  const backloggedPeers = readCount(roomSum, 'backlogged')
  return { depth: totalDepth(queueDepth), queueDepth, backloggedPeers }
}

function byKey<Key extends string, Value>(keys: readonly Key[], value: (key: Key) => Value) {
  return Object.fromEntries(keys.map((key) => [key, value(key)])) as Record<Key, Value>
}

/** `sum` is the total of all mailboxes' gauges (`gauges` in protocol/mail/mailbox/machine.ts). */
export function computeMailStats(sum: Metrics, nowMs: number) {
  const countMessages = (priority?: Priority) => ({
    depth: readCount(sum, 'depth', priority),
    accepted: readCount(sum, 'accepted', priority),
    delivered: readCount(sum, 'delivered', priority),
    acknowledged: readCount(sum, 'acknowledged', priority),
    expired: readCount(sum, 'expired', priority),
  })

  // `sources` counts the mailboxes in the sum, and `known` the messages that a mailbox already had.
  const { sources: mailboxes = 0, bytes = 0, known = 0 } = sum

  const ages = estimateOldestAge(sum, nowMs)

  return {
    mailboxes,
    total: { ...countMessages(), bytes, ...ages, known, refused: readCount(sum, 'refused') },
    priorities: byKey(PRIORITIES, countMessages),
    refused: byKey([...MAIL_REFUSALS], (reason) => readCount(sum, 'refused', reason)),
  }
}

/**
 * Returns the lowest and highest possible age of the oldest message. They are an hour apart,
 * because mailboxes report only the hour in which their oldest message arrived.
 */
function estimateOldestAge(
  sum: Metrics,
  nowMs: number,
): { oldestAgeMs: number | null; oldestAgeMsMax: number | null } {
  const hours = listLabels(sum, 'oldestHour').map(Number)
  if (hours.length === 0) {
    return { oldestAgeMs: null, oldestAgeMsMax: null }
  }

  const sinceHourBeganMs = nowMs - Math.min(...hours) * HOUR_MS
  return {
    oldestAgeMs: Math.max(0, sinceHourBeganMs - HOUR_MS),
    oldestAgeMsMax: Math.max(0, sinceHourBeganMs),
  }
}
