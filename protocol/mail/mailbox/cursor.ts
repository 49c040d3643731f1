// A read position in a mailbox: the last envelope read at each priority, and the scheduler state
// that decides which priority is next. The mailbox's Durable Object saves it with the owner's
// socket, so that it survives hibernation. Clients receive it as a cursor, together with a random
// number called the incarnation, which changes whenever the object restarts.
//
//   cursor     incarnation 6 ‖ position 28
//   position   4 × (seq 6 ‖ lead 1), most urgent priority first
//
// The scheduler state (`lead`) is included to prevent starvation. Without it, a client that reads
// one envelope at a time would always get critical envelopes first, and might never get the others.

import * as t from '../../core/base/codec.ts'
import { costOf, PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'

/**
 * Upper bound for sequence numbers and incarnations. Even at one envelope per microsecond, a
 * mailbox would take nine years to reach it.
 */
export const SEQ_LIMIT = 2 ** 48

interface QueuePosition {
  /** The last sequence number that was read, or 0. */
  seq: number
  /**
   * How far this priority is ahead of the least served priority in the scheduler, from 0 to its
   * `costOf`. The priority with the lowest value is served next.
   */
  lead: number
}

export class ReadPosition {
  readonly queues: Readonly<Record<Priority, QueuePosition>>

  /** Without an argument, the position is at the start of the mailbox. */
  constructor(queues = byPriority(() => ({ seq: 0, lead: 0 }))) {
    this.queues = queues
  }

  /** Returns true if this envelope has been read. */
  has({ priority, seq }: { readonly priority: Priority; readonly seq: number }): boolean {
    return seq <= this.queues[priority].seq
  }

  /**
   * Returns the next envelope to deliver, or undefined if all have been read. `findFirst` finds the
   * first envelope of a priority after a sequence number. Of the priorities that have one, the
   * least served wins, and on a tie the most urgent.
   */
  next<T>(findFirst: (priority: Priority, afterSeq: number) => T | undefined): T | undefined {
    let next: T | undefined
    let lowestLead = Number.POSITIVE_INFINITY

    for (const priority of PRIORITIES) {
      const { seq, lead } = this.queues[priority]
      if (lead >= lowestLead) {
        continue
      }

      const found = findFirst(priority, seq)
      if (found !== undefined) {
        next = found
        lowestLead = lead
      }
    }

    return next
  }

  /**
   * Advances past the envelope that `next` returned. A priority does not build up credit while it
   * has no envelopes.
   */
  markRead({ priority, seq }: { readonly priority: Priority; readonly seq: number }): void {
    // Leads are relative, so we measure them from the priority that is being served.
    const servedLead = this.queues[priority].lead
    for (const queue of Object.values(this.queues)) {
      queue.lead = Math.max(0, queue.lead - servedLead)
    }

    this.queues[priority].lead += costOf(priority)
    this.queues[priority].seq = seq
  }

  /**
   * Moves a priority's position back to `toSeq`. Does nothing if the position is not past `toSeq`.
   */
  stepBack(priority: Priority, toSeq: number): void {
    const queue = this.queues[priority]
    queue.seq = Math.min(queue.seq, toSeq)
  }
}

function byPriority<Value>(create: (priority: Priority) => Value): Record<Priority, Value> {
  return {
    critical: create('critical'),
    high: create('high'),
    normal: create('normal'),
    low: create('low'),
  }
}

export const POSITION = t.mapped(
  t.record(
    byPriority((priority) => t.record({ seq: t.u48, lead: t.atMost(t.u8, costOf(priority)) })),
  ),
  (queues) => new ReadPosition(queues),
  ({ queues }) => queues,
)

export const CURSOR = t.record({ incarnation: t.u48, position: POSITION })
