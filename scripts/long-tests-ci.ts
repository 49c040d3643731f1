// `npm run test:long:ci [-- LANE…]` starts the long runs of test/ci-runs.ts. Each has a process of
// its own, so that one which crashes or hangs cannot affect the next.

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { LANES } from '../test/ci-runs.ts'
import { NOT_RUN_EXIT_CODE } from '../test/support/long-run.ts'
import { Program } from '../test/support/platforms/programs.ts'
import { compileCache, root } from './paths.ts'

/**
 * A run that takes longer is killed, and fails. This only ends one that hangs: beside the other
 * lanes on a slow machine, the longest has needed more than eight minutes.
 */
const RUN_MS_MAX = 900_000

interface Outcome {
  readonly run: string
  readonly verdict: 'passed' | 'FAILED' | 'NOT RUN'
  readonly output: string
}

let startedRuns = 0

async function execute(run: string): Promise<Outcome> {
  const env = {
    ...process.env,
    // Each run names its own emulated network, which it cannot remove if it is killed.
    NATLAB: `ci${process.pid}run${startedRuns++}`,
    // Otherwise each run would strip the types from hundreds of files again.
    NODE_COMPILE_CACHE: compileCache,
  }
  const removeNetwork = () => spawnSync(join(root, 'test/nat/emulator/natlab'), ['down'], { env })

  const startedAtMs = performance.now()
  const args = ['scripts/long-tests.ts', ...run.split(' '), '--seed', '1', '--brief']
  await using program = new Program(process.execPath, args, env, root)
  process.once('exit', removeNetwork)

  const timeout = sleep(RUN_MS_MAX, `It took more than ${RUN_MS_MAX / 1_000} s.`)
  const output = await Promise.race([program.ended, timeout])
  const verdict = verdictOf(program.child.exitCode)
  process.off('exit', removeNetwork)
  removeNetwork()

  console.log(`${verdict} ${run} (${Math.round((performance.now() - startedAtMs) / 1_000)} s)`)
  if (verdict === 'FAILED') {
    console.log(`npm run test:long -- ${args.slice(1).join(' ')}\n${output}`)
  }

  return { run, verdict, output }
}

function verdictOf(exitCode: number | null): Outcome['verdict'] {
  if (exitCode === NOT_RUN_EXIT_CODE) {
    return 'NOT RUN'
  }

  return exitCode === 0 ? 'passed' : 'FAILED'
}

async function runLane(runs: readonly string[]): Promise<Outcome[]> {
  const outcomes: Outcome[] = []
  for (const run of runs) {
    outcomes.push(await execute(run))
  }

  return outcomes
}

function printWarning(title: string, lines: readonly string[]): void {
  if (lines.length > 0) {
    const rule = '='.repeat(100)
    console.log(['', rule, `WARNING: ${title}`, ...lines, rule].join('\n'))
  }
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

// Each lane cleans up in two exit listeners, which an unhandled signal would bypass.
process.setMaxListeners(process.getMaxListeners() + 2 * chosen.length)
process.once('SIGINT', () => process.exit(130)).once('SIGTERM', () => process.exit(143))

const sideBySide = chosen.filter((runs) => runs !== LANES.alone)
const outcomes = (await Promise.all(sideBySide.map(runLane))).flat()
if (chosen.includes(LANES.alone)) {
  outcomes.push(...(await runLane(LANES.alone)))
}

const failed = outcomes.filter(({ verdict }) => verdict === 'FAILED').map(({ run }) => run)
const obstacles = outcomes
  .filter(({ verdict }) => verdict === 'NOT RUN')
  .map(({ run, output }) => `${run}: ${output.split('Not run, because ').at(-1)?.trim()}`)
printWarning('this machine could not do these runs, so they are UNTESTED.', obstacles)

// The lanes can starve each other until the product's own timeouts fire. So a failure counts when
// it also happens with the machine to itself, as that of a stale run does.
for (const run of failed) {
  console.log(`\nRepeating ${run} alone.`)

  if ((await execute(run)).verdict !== 'passed') {
    process.exit(1)
  }
}

printWarning('these runs passed only when repeated alone. Read their failures above.', failed)
process.exit(0)
