// Runs random schedules of one kind with consecutive seeds. The seeds that fail are written to
// failing-seeds.json, and `npm test` replays them. Commit that file together with the fix.

import { readFileSync, writeFileSync } from 'node:fs'
import type { LongRunOptions, LongRunResult } from '../support/long-run.ts'
import { FAILING_SEEDS, type Kind, playSchedule } from './kinds.ts'

const PROGRESS_MS = 10_000

function recordFailingSeed(kind: Kind, seed: number): void {
  const known: Record<Kind, number[]> = JSON.parse(readFileSync(FAILING_SEEDS, 'utf8'))
  if (known[kind].includes(seed)) {
    return
  }

  known[kind].push(seed)
  writeFileSync(FAILING_SEEDS, `${JSON.stringify(known)}\n`)
}

export async function playSchedules(
  kind: Kind,
  count: number,
  { seed: first, print }: LongRunOptions,
): Promise<LongRunResult> {
  const faults: string[] = []

  // Attribute unhandled rejections to the schedule that is currently running.
  let unhandled: unknown
  const onUnhandledRejection = (error: unknown) => {
    unhandled = error
  }
  process.on('unhandledRejection', onUnhandledRejection)

  let printedAtMs = performance.now()
  for (let seed = first; seed < first + count; seed++) {
    try {
      await playSchedule(kind, seed)
      if (unhandled !== undefined) {
        throw unhandled
      }
    } catch (error) {
      unhandled = undefined
      recordFailingSeed(kind, seed)
      faults.push(`seed ${seed}: ${error instanceof Error ? error.message : error}`)
    }

    if (performance.now() - printedAtMs < PROGRESS_MS) {
      continue
    }

    printedAtMs = performance.now()
    print(`${seed - first + 1} of ${count} schedules, ${faults.length} failed`)
  }

  process.off('unhandledRejection', onUnhandledRejection)
  return { faults, counts: { schedules: count } }
}
