// A read position in a mailbox: the last envelope read at each priority, and the scheduler state that decides
// which priority is next. The object saves it with the owner's socket. Clients receive it as a cursor, which
// adds the object's incarnation.
//
//   cursor     incarnation 6 ‖ position 28
//   position   4 × (seq 6 ‖ owed 1), most urgent priority first
//
// The scheduler state (`owed`) is included to prevent starvation. Without it, a client that reads one
// envelope at a time would always get the critical ones first.

import { Reader, Writer } from '../../core/base/bytes.ts'
import { u48 } from '../../core/base/codec.ts'
import { COST, PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { CURSOR_BYTES } from '../frames.ts'

const INCARNATION_BYTES = 6
export const POSITION_BYTES = CURSOR_BYTES - INCARNATION_BYTES
/**
 * Upper bound for sequence numbers and incarnations. It allows one envelope per microsecond for nine years.
 */
export const SEQ_LIMIT = 2 ** 48

interface QueuePosition {
  /** The last sequence number that was read, or 0. */
  seq: number
  /** How far this priority is ahead of the least served one, from 0 to its `COST`. The priority with the lowest value is served next. */
  owed: number
}

export class ReadPosition {
  readonly #queues: Readonly<Record<Priority, QueuePosition>>

  private constructor(queues: Readonly<Record<Priority, QueuePosition>>) {
    this.#queues = queues
  }

  static fromStart(): ReadPosition {
    const queue = (): QueuePosition => ({ seq: 0, owed: 0 })
    return new ReadPosition({ critical: queue(), high: queue(), normal: queue(), low: queue() })
  }

  seq(priority: Priority): number {
    return this.#queues[priority].seq
  }

  has({ priority, seq }: { readonly priority: Priority; readonly seq: number }): boolean {
    return seq <= this.#queues[priority].seq
  }

  /** Returns the next envelope to deliver, or undefined if all have been read. */
  next<T>(first: (priority: Priority, afterSeq: number) => T | undefined): T | undefined {
    let next: T | undefined
    let lowest = Number.POSITIVE_INFINITY
    for (const priority of PRIORITIES) {
      const { seq, owed } = this.#queues[priority]
      if (owed >= lowest) continue
      const found = first(priority, seq)
      if (found !== undefined) [next, lowest] = [found, owed]
    }
    return next
  }

  /**
   * Advances past the envelope that `next` returned. A priority does not build up credit while it has no
   * envelopes.
   */
  read({ priority, seq }: { readonly priority: Priority; readonly seq: number }): void {
    const level = this.#queues[priority].owed
    for (const each of PRIORITIES) this.#queues[each].owed = Math.max(0, this.#queues[each].owed - level)
    this.#queues[priority].owed += COST[priority]
    this.#queues[priority].seq = seq
  }

  /** Moves the position of a priority back to `toSeq`, if it is higher. */
  stepBack(priority: Priority, toSeq: number): void {
    const queue = this.#queues[priority]
    queue.seq = Math.min(queue.seq, toSeq)
  }

  write(to: Writer): void {
    for (const priority of PRIORITIES) {
      const { seq, owed } = this.#queues[priority]
      u48.write(seq, to)
      to.u8(owed)
    }
  }

  static from(reader: Reader): ReadPosition | undefined {
    if (reader.remaining < POSITION_BYTES) return undefined
    const position = ReadPosition.fromStart()
    for (const priority of PRIORITIES) {
      const queue = position.#queues[priority]
      queue.seq = u48.read(reader)
      queue.owed = reader.u8()
      if (queue.owed > COST[priority]) return undefined
    }
    return position
  }
}

export interface Cursor {
  readonly incarnation: number
  readonly position: ReadPosition
}

export function encodeCursor({ incarnation, position }: Cursor): Uint8Array<ArrayBuffer> {
  const to = new Writer(CURSOR_BYTES)
  u48.write(incarnation, to)
  position.write(to)
  return to.done()
}

export function decodeCursor(bytes: Uint8Array): Cursor | undefined {
  if (bytes.length !== CURSOR_BYTES) return undefined
  const reader = new Reader(bytes)
  const incarnation = u48.read(reader)
  const position = ReadPosition.from(reader)
  return position && { incarnation, position }
}
