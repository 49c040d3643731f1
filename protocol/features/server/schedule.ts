// Decides when an alarm must wake the backend. Its client is open only while it has work. As long
// as messages wait in the outbox, the alarm must therefore reopen it from time to time, so that it
// can retry them.

import { DAY_MS, HOUR_MS } from '../../core/base/units.ts'

const FIRST_RETRY_MS = 15_000

/** When the client has to be opened for the sake of its outbox. */
export interface MailSchedule {
  /** Undefined if no mail is waiting. */
  readonly wakeAtMs: number | undefined
  /** How many wake-ups have been due since the outbox was last empty. */
  readonly attempts: number
}

export const NO_MAIL: MailSchedule = { wakeAtMs: undefined, attempts: 0 }

/**
 * `unsent` means that a message may not have reached a mailbox, and `unconfirmed` that only its
 * receipt is missing.
 */
export type Backlog = 'unsent' | 'unconfirmed' | 'none'

export function retryDelayMs(attempts: number): number {
  return Math.min(HOUR_MS, FIRST_RETRY_MS * 2 ** attempts)
}

/**
 * Makes sure that a wake-up is scheduled while the client is open. It may store a message at any
 * moment, and the object may be stopped just after.
 */
export function scheduleWhileOpen(schedule: MailSchedule, nowMs: number): MailSchedule {
  const dueAtMs = schedule.wakeAtMs ?? Infinity

  // A wake-up that is already due counts as an attempt, so the next one comes later.
  if (dueAtMs <= nowMs) {
    const attempts = schedule.attempts + 1
    return { wakeAtMs: nowMs + retryDelayMs(attempts), attempts }
  }

  return { ...schedule, wakeAtMs: Math.min(dueAtMs, nowMs + retryDelayMs(schedule.attempts)) }
}

/**
 * Returns the schedule after the client has closed. Unsent mail is retried with backoff. If only
 * receipts are missing, we open the client once a day to collect them, which also resends mail to a
 * device that has lost it, and erases what has expired.
 */
export function scheduleAfterClosing(
  { attempts }: MailSchedule,
  backlog: Backlog,
  nowMs: number,
): MailSchedule {
  switch (backlog) {
    case 'unsent':
      return { wakeAtMs: nowMs + retryDelayMs(attempts), attempts }
    case 'unconfirmed':
      return { wakeAtMs: nowMs + DAY_MS, attempts: 0 }
    case 'none':
      return NO_MAIL
  }
}
