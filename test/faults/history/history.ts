// The history of a run: which calls each client made, what it observed, and which faults happened
// when. All processes append to one file, one JSON line per event, and write it synchronously, so
// that a killed process loses none of its events. A page cannot write the file, so its events are
// recorded with a delay, and its last ones can be lost in a crash.

import { appendFileSync, readFileSync } from 'node:fs'
import type { Event, Recorded } from './events.ts'

/**
 * A monotonic clock that all processes on the machine share. The clock errors that scenarios inject
 * do not affect it.
 */
export const machineMs = () => Number(process.hrtime.bigint() / 1_000_000n)

export function record(path: string, event: Event, atMs = machineMs()): void {
  appendFileSync(path, `${JSON.stringify({ atMs, ...event })}\n`)
}

export function readHistory(path: string): Recorded[] {
  // The text after the last newline is empty, or a line that is still being written.
  const lines = readFileSync(path, 'utf8').split('\n').slice(0, -1)
  const events: Recorded[] = lines.map((line) => JSON.parse(line))
  return events.sort((one, other) => one.atMs - other.atMs)
}
