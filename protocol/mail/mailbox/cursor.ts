// The reading position in a mailbox: the last envelope that was read of each priority, and which priority is next. The object saves it for
// the owner's socket. Clients that read pages get it as a cursor. A cursor also has the incarnation that it was made in.
//
//   cursor    incarnation 6 ‖ reading 28        reading   4 × (seq 6 ‖ owed 1), most urgent priority first
//
// `owed` is part of the position to prevent starvation. Without it, a client that reads one
// envelope at a time would always get the critical ones first.

import { Reader, Writer } from '../../core/base/bytes.ts'
import { COST, PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { CURSOR_BYTES } from '../frames.ts'

const INCARNATION_BYTES = 6
export const READING_BYTES = CURSOR_BYTES - INCARNATION_BYTES
/** Sequence numbers and incarnations are integers below this. It is enough for an envelope per microsecond for nine years. */
export const SEQ_LIMIT = 2 ** 48

interface Line {
  /** The last sequence number that was read, or 0. */
  seq: number
  /** How much more this priority has cost than the cheapest one, from 0 to its `COST`. */
  owed: number
}

export class Reading {
  readonly #lines: Readonly<Record<Priority, Line>>

  private constructor(lines: Readonly<Record<Priority, Line>>) {
    this.#lines = lines
  }

  static fromStart(): Reading {
    const line = (): Line => ({ seq: 0, owed: 0 })
    return new Reading({ critical: line(), high: line(), normal: line(), low: line() })
  }

  seq(priority: Priority): number {
    return this.#lines[priority].seq
  }

  has({ priority, seq }: { readonly priority: Priority; readonly seq: number }): boolean {
    return seq <= this.#lines[priority].seq
  }

  /** Returns the first unread envelope of the priority with the lowest cost. Returns undefined if all are read. */
  next<T>(first: (priority: Priority, afterSeq: number) => T | undefined): T | undefined {
    let next: T | undefined
    let least = Number.POSITIVE_INFINITY
    for (const priority of PRIORITIES) {
      const { seq, owed } = this.#lines[priority]
      if (owed >= least) continue
      const found = first(priority, seq)
      if (found !== undefined) [next, least] = [found, owed]
    }
    return next
  }

  /** Marks the envelope that `next` returned as read. A priority that had no envelopes gets no advantage later. */
  read({ priority, seq }: { readonly priority: Priority; readonly seq: number }): void {
    const level = this.#lines[priority].owed
    for (const each of PRIORITIES) this.#lines[each].owed = Math.max(0, this.#lines[each].owed - level)
    this.#lines[priority].owed += COST[priority]
    this.#lines[priority].seq = seq
  }

  /** Moves the position of a priority back to `toSeq`, if it is higher. */
  stepBack(priority: Priority, toSeq: number): void {
    const line = this.#lines[priority]
    line.seq = Math.min(line.seq, toSeq)
  }

  write(to: Writer): void {
    for (const priority of PRIORITIES) {
      const { seq, owed } = this.#lines[priority]
      writeU48(seq, to).u8(owed)
    }
  }

  static from(reader: Reader): Reading | undefined {
    if (reader.remaining < READING_BYTES) return undefined
    const reading = Reading.fromStart()
    for (const priority of PRIORITIES) {
      const line = reading.#lines[priority]
      line.seq = readU48(reader)
      line.owed = reader.u8()
      if (line.owed > COST[priority]) return undefined
    }
    return reading
  }
}

export interface Cursor {
  readonly incarnation: number
  readonly reading: Reading
}

export function encodeCursor({ incarnation, reading }: Cursor): Uint8Array<ArrayBuffer> {
  const to = writeU48(incarnation, new Writer(CURSOR_BYTES))
  reading.write(to)
  return to.done()
}

export function decodeCursor(bytes: Uint8Array): Cursor | undefined {
  if (bytes.length !== CURSOR_BYTES) return undefined
  const reader = new Reader(bytes)
  const incarnation = readU48(reader)
  const reading = Reading.from(reader)
  return reading && { incarnation, reading }
}

function writeU48(value: number, to: Writer): Writer {
  return to.u16(Math.floor(value / 2 ** 32)).u32(value % 2 ** 32)
}

function readU48(from: Reader): number {
  return from.u16() * 2 ** 32 + from.u32()
}
