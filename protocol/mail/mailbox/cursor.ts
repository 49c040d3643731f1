// A read position in a mailbox: the last envelope read at each of the four priorities, and the
// state that decides which priority is next.
//
// Each priority has a *lead*. Reading an envelope adds 1, 2, 4 or 8 to it, from the most urgent
// priority to the least, and the priority with the lowest lead goes next. The leads are part of the
// position, or a client that reads one envelope at a time would get only the most urgent ones.
//
// Clients receive a position as a *cursor*, together with a random number that changes whenever the
// mailbox restarts, its *incarnation*. A cursor with an old incarnation reads from the beginning.
//
//   cursor     incarnation (6 bytes) ‖ position (28 bytes)
//   position   4 × (seq (6 bytes) ‖ lead (1 byte)), most urgent priority first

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
   * lowest lead wins, and on a tie the most urgent.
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

  /** Advances past the envelope that `next` returned. */
  markRead({ priority, seq }: { readonly priority: Priority; readonly seq: number }): void {
    // Leads are relative, so we measure them from the priority that is being served. They never go
    // below 0, or a priority that was empty for a while would afterwards crowd out the others.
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

function queuePositionCodec(priority: Priority) {
  return t.record({ seq: t.u48, lead: t.atMost(t.u8, costOf(priority)) })
}

export const POSITION_CODEC = t.mapped(
  t.record(byPriority(queuePositionCodec)),
  (queues) => new ReadPosition(queues),
  ({ queues }) => queues,
)

export const CURSOR_CODEC = t.record({ incarnation: t.u48, position: POSITION_CODEC })
