// The long runs of the black-box checker. A run covers all reproductions, all scenarios, or one of
// them selected by name. See README.md for details.

import { setMaxListeners } from 'node:events'
import { availableParallelism, loadavg } from 'node:os'
import type { LongRun, LongRunOptions, LongRunResult, LongRuns } from '../support/long-run.ts'
import { findProgram } from '../support/platforms/programs.ts'
import { MISSING_SEAWEED } from '../support/servers/seaweed.ts'
import { REPRODUCTION_NAMES, reproduce } from './reproductions.ts'
import { runScenario, type Scenario, summarize } from './run-scenario.ts'
import { onCluster, SCENARIOS, SELF_HOSTED_SCENARIOS, SHORT_SCENARIO } from './scenarios.ts'

/**
 * A job spends most of its time waiting, and needs about a fifth of a CPU core. Half of the CPU is
 * left idle, because timers that fire late would look like faults.
 */
const JOBS_AT_ONCE = Number(process.env.FAULT_JOBS ?? Math.ceil(2.5 * availableParallelism()))

const EVICTIONS_PER_SECOND = 5

/**
 * Each scenario also has a variant in the production-like mode, with short-lived isolates and
 * random eviction.
 */
const evicting = (name: string) => `${name}-evicting`
/**
 * Two more variants run under `waypost serve`: on one server, and on a cluster whose nodes keep
 * being destroyed.
 */
const served = (name: string) => `${name}-served`
const clustered = (name: string) => `${name}-clustered`
const ALL_SCENARIOS: Readonly<Record<string, Scenario>> = Object.fromEntries([
  ...Object.entries(SELF_HOSTED_SCENARIOS),
  ...Object.entries({ ...SCENARIOS, short: SHORT_SCENARIO }).flatMap(([name, scenario]) => [
    [name, scenario],
    [evicting(name), { ...scenario, evictionsPerSecond: EVICTIONS_PER_SECOND }],
    [served(name), { ...scenario, nodes: 1 }],
    [clustered(name), onCluster(scenario)],
  ]),
])

interface Job {
  readonly name: string
  run(): Promise<{
    readonly problems: readonly string[]
    readonly counts?: Readonly<Record<string, number>>
  }>
}

async function runJobs(
  jobs: readonly Job[],
  print: LongRunOptions['print'],
  atOnce = JOBS_AT_ONCE,
): Promise<LongRunResult> {
  // Each edge and client process adds an exit listener to this process.
  setMaxListeners(20 * JOBS_AT_ONCE, process)
  process.once('SIGINT', () => process.exit(130)).once('SIGTERM', () => process.exit(143))

  const waiting = [...jobs]
  const faults: string[] = []
  const totals: Record<string, number> = { runs: 0 }
  const work = async () => {
    for (let job = waiting.shift(); job !== undefined; job = waiting.shift()) {
      const startedMs = performance.now()
      const { problems, counts = {} } = await job
        .run()
        .catch((error) => ({ problems: [`${error}`.replaceAll(/\s+/g, ' ')], counts: {} }))

      // Waits cannot be added up, so the total shows the worst run.
      for (const [what, count] of Object.entries({ runs: 1, ...counts })) {
        totals[what] = what.endsWith('wait')
          ? Math.max(totals[what] ?? 0, count)
          : (totals[what] ?? 0) + count
      }

      const details = [
        `${Math.round((performance.now() - startedMs) / 1_000)} s`,
        `load ${loadavg()[0]?.toFixed(1)}`,
        ...Object.entries(counts).map(([what, count]) => `${count} ${what}`),
      ]

      print(
        `[${totals.runs}/${jobs.length}] ${problems.length === 0 ? 'passed' : 'FAILED'} ${job.name} (${details.join(', ')})`,
      )

      for (const problem of problems) {
        print(`    ${problem}`)
      }

      if (problems.length > 0) {
        faults.push(`${job.name}: ${problems[0]}`)
      }
    }
  }

  await Promise.all(Array.from({ length: atOnce }, work))
  return { faults, counts: totals }
}

/** The size of the run is the number of seeds for each scenario. */
function scenarios(names: readonly string[], atOnce?: number): LongRun['run'] {
  const job = (name: string, seed: number): Job => ({
    name: `--${name} --seed ${seed}`,
    async run() {
      const { violations, counts, history } = await runScenario(name, ALL_SCENARIOS[name]!, seed)
      return {
        counts,
        problems: violations.length === 0 ? [] : [...summarize(violations), `history: ${history}`],
      }
    },
  })

  return (size, { seed, print }) => {
    const seeds = Array.from({ length: size }, (_, index) => seed + index)
    return runJobs(
      seeds.flatMap((each) => names.map((name) => job(name, each))),
      print,
      atOnce,
    )
  }
}

function reproductions(names: readonly string[]): LongRun['run'] {
  const jobs = names.map((name) => ({
    name: `--${name}`,
    run: () => reproduce(name).then(() => ({ problems: [] })),
  }))

  return (_size, { print }) => runJobs(jobs, print)
}

export const runs: LongRuns = {
  reproductions: { run: reproductions(REPRODUCTION_NAMES) },
  scenarios: { size: 3, run: scenarios(Object.keys(SCENARIOS)) },
  evicting: { size: 1, run: scenarios(Object.keys(SCENARIOS).map(evicting)) },
  served: {
    size: 1,
    run: scenarios(['server-crash', 'server-restart', ...Object.keys(SCENARIOS).map(served)]),
  },
  // Three nodes and an S3 server need about as much CPU as four other jobs.
  clustered: {
    size: 1,
    findObstacle: () => (findProgram('weed') === undefined ? MISSING_SEAWEED : undefined),
    run: scenarios(
      ['node-loss', 'rolling-restart', ...Object.keys(SCENARIOS).map(clustered)],
      Math.ceil(JOBS_AT_ONCE / 4),
    ),
  },
  ...Object.fromEntries([
    ...Object.keys(ALL_SCENARIOS).map((name) => [
      name,
      { size: 1, isPartOfAnother: true, run: scenarios([name]) },
    ]),
    ...REPRODUCTION_NAMES.map((name) => [
      name,
      { isPartOfAnother: true, run: reproductions([name]) },
    ]),
  ]),
}
