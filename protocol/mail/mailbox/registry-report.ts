// The statistics that a mailbox reports to a registry of its network, and their totals. They are only numbers. Those of a single mailbox
// could still reveal something about its owner, so the route returns only totals.

import { PRIORITIES } from '../../core/priority-queue.ts'
import { addTally, type ByPriority, type MailCounts, NO_MAIL_COUNTS } from './counters.ts'

export interface MailGauges {
  readonly envelopes: number
  readonly bytes: number
  readonly byPriority: ByPriority
  /** When the oldest envelope was stored, in hours since 1970. Null if the mailbox is empty. */
  readonly oldestHour: number | null
}

/** All events of a mailbox since it was opened, and its current contents. */
export interface MailReport {
  readonly counts: MailCounts
  readonly gauges: MailGauges
}

export interface MailTotals extends MailReport {
  readonly mailboxes: number
  /** Mailboxes whose newest statistics are missing. They have changed since their last report, or have not reported yet. */
  readonly behind: number
}

export const NO_MAIL: MailTotals = {
  mailboxes: 0,
  behind: 0,
  counts: NO_MAIL_COUNTS,
  gauges: {
    envelopes: 0,
    bytes: 0,
    byPriority: { critical: 0, high: 0, normal: 0, low: 0 },
    oldestHour: null,
  },
}

export function addTotals(a: MailTotals, b: MailTotals): MailTotals {
  const sum = (priority: keyof ByPriority) => a.gauges.byPriority[priority] + b.gauges.byPriority[priority]
  const [critical, high, normal, low] = PRIORITIES.map(sum) as [number, number, number, number]
  const hours = [a.gauges.oldestHour, b.gauges.oldestHour].filter((hour) => hour !== null)
  return {
    mailboxes: a.mailboxes + b.mailboxes,
    behind: a.behind + b.behind,
    counts: addTally(a.counts, b.counts),
    gauges: {
      envelopes: a.gauges.envelopes + b.gauges.envelopes,
      bytes: a.gauges.bytes + b.gauges.bytes,
      byPriority: { critical, high, normal, low },
      oldestHour: hours.length === 0 ? null : Math.min(...hours),
    },
  }
}
