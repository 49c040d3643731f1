// Decides when a mailbox reports its metrics. Mail that has to wait is reported when it arrives and
// when it is deleted. Mail that passes straight through to a connected owner changes only the
// mailbox's totals, so many such envelopes share a report.

/** The totals of a mailbox whose owner is connected lag by less than this many envelopes. */
export const ENVELOPES_PER_REPORT = 32
/** A connected owner normally has a few envelopes in flight. This many are a backlog. */
const BACKLOG_MIN = 10

export interface MailboxTotals {
  readonly waiting: number
  /** The envelopes that the owner has acknowledged since the mailbox was created. */
  readonly acknowledged: number
}

/** Call this after a change. `reported` is what the metrics service is assumed to know. */
export function isReportDue(reported: MailboxTotals, current: MailboxTotals): boolean {
  // Counting from the mailbox's creation needs no memory of what was reported before hibernation.
  const batchOf = ({ acknowledged }: MailboxTotals) =>
    Math.floor(acknowledged / ENVELOPES_PER_REPORT)
  const hasBacklog = reported.waiting > 0 || current.waiting >= BACKLOG_MIN

  return hasBacklog || batchOf(current) !== batchOf(reported)
}
