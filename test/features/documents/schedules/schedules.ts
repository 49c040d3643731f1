// Runs schedules with consecutive seeds. Failing seeds are written to failing-seeds.json, which
// `npm test` replays.

import { readFileSync, writeFileSync } from 'node:fs'
import { withoutLeftoverListeners } from '../../../sim/clients/schedules.ts'
import type { LongRun } from '../../../support/long-run.ts'
import { playDocumentSchedule, type ScheduleCounts } from './schedule.ts'

const FILE = new URL('failing-seeds.json', import.meta.url)
const PRINT_EVERY = 100

export const failingSeeds = (): number[] => JSON.parse(readFileSync(FILE, 'utf8'))

/**
 * Pages log the errors that a schedule causes on purpose. Node keeps what has been logged for a
 * debugger, and an error holds on to its whole schedule, so a long run would run out of memory.
 */
async function playSilently(seed: number): Promise<ScheduleCounts> {
  const { warn, error } = console
  Object.assign(console, { warn() {}, error() {} })

  try {
    return await playDocumentSchedule(seed)
  } finally {
    Object.assign(console, { warn, error })
  }
}

export const schedules: LongRun = {
  size: 1_000,
  async run(size, { seed: first, print }) {
    const faults: string[] = []
    const before = process.cpuUsage()
    const counts: Record<string, number> = { schedules: size }

    for (let seed = first; seed < first + size; seed++) {
      try {
        const result = await withoutLeftoverListeners(() => playSilently(seed))
        for (const [name, count] of Object.entries(result)) {
          counts[name] = (counts[name] ?? 0) + count
        }
      } catch (error) {
        faults.push(`seed ${seed}: ${error}`)
        print(`seed ${seed}: ${error}`)
        writeFileSync(FILE, `${JSON.stringify([...new Set([...failingSeeds(), seed])])}\n`)
      }

      const played = seed - first + 1
      if (played % PRINT_EVERY === 0) {
        print(`${played} of ${size} schedules, ${faults.length} failed`)
      }
    }

    const { user, system } = process.cpuUsage(before)
    return { faults, counts: { ...counts, 'CPU seconds': Math.round((user + system) / 1e6) } }
  },
}
