// Runs whole-client schedules with consecutive seeds. The seeds that fail are written to
// failing-seeds.json, and `npm test` replays them. Commit that file together with the fix.

import { getEventListeners } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { root } from '../../../scripts/paths.ts'
import { findFeatureFiles } from '../../support/feature-files.ts'
import type { LongRun } from '../../support/long-run.ts'
import type { SimulatedFeature } from './feature.ts'
import { compileProduct } from './platform/bundle.ts'
import { PLATFORM } from './platform/platform.ts'
import { type Outcome, type Product, Schedule } from './schedule.ts'

const FAILING_SEEDS = new URL('failing-seeds.json', import.meta.url)
const PROGRESS_MS = 10_000
/**
 * One bug can make thousands of schedules fail, so a long run prints and saves only this many seeds
 * per violated rule.
 */
const SEEDS_PER_RULE = 3

export const CORE_ENTRIES = [
  'test/sim/clients/entries/core.edge.ts',
  'test/sim/clients/entries/core-client.ts',
]

let loading: Promise<readonly [Product, readonly SimulatedFeature[]]> | undefined

async function load(): Promise<readonly [Product, readonly SimulatedFeature[]]> {
  const paths = findFeatureFiles('client-simulation.ts')
  const features = await Promise.all(
    paths.map(
      async (path): Promise<SimulatedFeature> =>
        (await import(pathToFileURL(join(root, path)).href)).feature,
    ),
  )

  const entries = [...CORE_ENTRIES, ...features.flatMap((feature) => feature.entries)]
  const instantiate = await compileProduct(entries)
  return [instantiate(PLATFORM) as Product, features]
}

export const failingSeeds = (): number[] => JSON.parse(readFileSync(FAILING_SEEDS, 'utf8'))

/**
 * Runs one schedule. With `print`, it also prints a line for each event. Schedules must not run
 * concurrently.
 */
export async function playClients(seed: number, print?: (line: string) => void): Promise<Outcome> {
  loading ??= load()
  const schedule = new Schedule(seed, ...(await loading), print)
  const unhandled = (error: unknown) =>
    schedule.violation('unhandled rejection', `${(error as Error)?.stack ?? error}`)
  const { stackTraceLimit } = Error

  // The product creates many errors that nobody reads, and their stacks are costly.
  if (print === undefined) {
    Error.stackTraceLimit = 0
  }

  process.on('unhandledRejection', unhandled)

  try {
    return await withoutLeftoverListeners(() => schedule.play())
  } finally {
    Error.stackTraceLimit = stackTraceLimit
    process.off('unhandledRejection', unhandled)
  }
}

/**
 * Node keeps a result of `AbortSignal.any()` alive for as long as it has a listener, and with it
 * every page that a schedule has crashed. At a megabyte each, a long run would run out of memory.
 */
export async function withoutLeftoverListeners<Result>(
  work: () => Promise<Result>,
): Promise<Result> {
  const { any } = AbortSignal
  const combined: WeakRef<AbortSignal>[] = []

  AbortSignal.any = (signals) => {
    const signal = any.call(AbortSignal, signals)
    combined.push(new WeakRef(signal))
    return signal
  }

  try {
    return await work()
  } finally {
    AbortSignal.any = any

    for (const signal of combined.flatMap((reference) => reference.deref() ?? [])) {
      for (const listener of getEventListeners(signal, 'abort')) {
        signal.removeEventListener('abort', listener as () => void)
      }
    }
  }
}

export const clientSchedules: LongRun = {
  size: 100_000,
  async run(size, { seed: first, print }) {
    const faults: string[] = []
    const totals: Record<string, number> = {}
    const add = (name: string, count: number) => {
      totals[name] = (totals[name] ?? 0) + count
      return totals[name]
    }
    const before = process.cpuUsage()
    let printedAtMs = performance.now()

    for (let seed = first; seed < first + size; seed++) {
      const { violation, counts } = await playClients(seed)
      for (const [name, count] of Object.entries(counts)) {
        add(name, count)
      }

      if (
        violation !== undefined &&
        add('failed', 1) &&
        add(`failed: ${violation[0]}`, 1) <= SEEDS_PER_RULE
      ) {
        faults.push(`seed ${seed}: ${violation.join(': ')}`)
        print(faults.at(-1) as string)
        writeFileSync(FAILING_SEEDS, `[${[...new Set([...failingSeeds(), seed])].join(', ')}]\n`)
      }

      if (performance.now() - printedAtMs < PROGRESS_MS) {
        continue
      }

      printedAtMs = performance.now()
      print(`${seed - first + 1} of ${size} schedules, ${totals.failed ?? 0} failed`)
    }

    const { user, system } = process.cpuUsage(before)
    const sorted = Object.fromEntries(Object.entries(totals).sort())
    return {
      faults,
      counts: { ...sorted, 'CPU ms per schedule': ((user + system) / 1_000 / size).toFixed(1) },
    }
  },
}

export const clientTrace: LongRun = {
  async run(_size, { seed, print }) {
    const { violation } = await playClients(seed, print)
    return { faults: violation === undefined ? [] : [violation.join(': ')], counts: {} }
  },
}
