// Encodes a priority as one byte: its index in `PRIORITIES`.

import { type Reader, WireError, type Writer } from '../core/base/bytes.ts'
import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'

export function writePriority(to: Writer, priority: Priority): Writer {
  return to.u8(PRIORITIES.indexOf(priority))
}

export function readPriority(from: Reader): Priority {
  const priority = PRIORITIES[from.u8()]
  if (priority === undefined) throw new WireError('bad-value')
  return priority
}
