// `npm run test:long:ci [-- LANE…]` starts the long runs of test/ci-runs.ts. Each has a process of
// its own, so that one which crashes or hangs cannot affect the next.

import { setTimeout as sleep } from 'node:timers/promises'
import { LANES } from '../test/ci-runs.ts'
import { missing, natlab } from '../test/nat/lab.ts'
import { Program } from '../test/support/platforms/programs.ts'
import { root } from './paths.ts'

/** A run that takes longer is killed, and fails. The longest needs about half of this. */
const RUN_MS_MAX = 420_000

/** Resolves to a description of the failure, or to undefined if the run has passed. */
async function execute(run: string): Promise<string | undefined> {
  const args = `${run} --seed 1 --ignore-speed`
  const script = ['scripts/long-tests.ts', ...args.split(' ')]
  await using program = new Program(process.execPath, script, {}, root)

  const timeout = sleep(RUN_MS_MAX, `It took more than ${RUN_MS_MAX / 1_000} s.`)
  const ending = await Promise.race([program.ended, timeout])

  return program.child.exitCode === 0 ? undefined : `npm run test:long -- ${args}\n${ending}`
}

/** Resolves to the lane's failures. */
async function runLane(runs: readonly string[]): Promise<string[]> {
  const usesEmulator = runs === LANES.nats
  const obstacle = usesEmulator ? await missing() : undefined
  if (obstacle !== undefined) {
    return [`This machine cannot run the tests behind NATs, because ${obstacle}`]
  }

  const failures: string[] = []
  for (const run of runs) {
    const startedAtMs = performance.now()
    const failure = await execute(run)
    const seconds = Math.round((performance.now() - startedAtMs) / 1_000)
    console.log(`${failure === undefined ? 'passed' : 'FAILED'} ${run} (${seconds} s)`)

    if (failure === undefined) {
      continue
    }

    failures.push(failure)

    // A run that has crashed or was killed leaves its network behind.
    if (usesEmulator) {
      await natlab('down')
    }
  }

  return failures
}

const lanes = new Map(Object.entries(LANES))
const names = process.argv.length > 2 ? process.argv.slice(2) : [...lanes.keys()]
const chosen = names.map((name) => {
  const runs = lanes.get(name)
  if (runs === undefined) {
    throw new RangeError(`there is no lane "${name}", only ${[...lanes.keys()].join(', ')}`)
  }

  return runs
})

// A `Program` is killed when this process exits, which an unhandled signal would bypass.
process.once('SIGINT', () => process.exit(130)).once('SIGTERM', () => process.exit(143))

const failures = (await Promise.all(chosen.map(runLane))).flat()
for (const failure of failures) {
  console.error(`\n${failure}`)
}
process.exit(failures.length === 0 ? 0 : 1)
