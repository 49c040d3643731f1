// `npm run test:long -- FEATURE [--RUN [SIZE]]… [--seed N]` runs the long versions of a feature's
// randomized tests, which are listed in the `long-runs.ts` of its test folder. If no run is named,
// all of them run. Passing the same seed reproduces a run. `--brief` chooses the short form that
// CI runs.

import { globSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { type LongRuns, NOT_RUN_EXIT_CODE } from '../test/support/long-run.ts'
import { root } from './paths.ts'

const files = new Map(
  globSync('test/**/long-runs.ts', { cwd: root, exclude: ['**/node_modules'] }).map((path) => [
    basename(dirname(path)),
    pathToFileURL(join(root, path)).href,
  ]),
)
const runsOf = async (feature: string): Promise<LongRuns> =>
  (await import(files.get(feature) ?? '')).runs

const [feature = '', ...words] = process.argv.slice(2)
if (!files.has(feature)) {
  console.log('npm run test:long -- FEATURE [--RUN [SIZE]]… [--seed N]\n')

  for (const name of files.keys()) {
    for (const [run, { size }] of Object.entries(await runsOf(name))) {
      console.log(`${name} --${run} ${size ?? ''}`)
    }
  }

  process.exit(feature === '' ? 0 : 1)
}

/** The runs named on the command line, each with its optional size. */
const chosen = new Map<string, number | undefined>()
for (const [at, word] of words.entries()) {
  const number = words[at + 1]

  // The dashes before a run's name are optional.
  if (!/^\d+$/.test(word)) {
    chosen.set(word.replace(/^--/, ''), /^\d+$/.test(number ?? '') ? Number(number) : undefined)
  }
}
const seed = chosen.get('seed') ?? Date.now() % 1_000_000_000
chosen.delete('seed')
const isBrief = chosen.delete('brief')

const runs = await runsOf(feature)
const print = (line: string) => console.log(line)
const all = Object.keys(runs).filter((name) => !runs[name]?.isPartOfAnother)
for (const name of chosen.size === 0 ? all : chosen.keys()) {
  const run = runs[name]
  if (run === undefined) {
    throw new RangeError(`${feature} has no run "${name}", only ${Object.keys(runs).join(', ')}`)
  }

  const size = chosen.get(name) ?? run.size ?? 1
  print(`\n── ${feature} --${name} ${size} --seed ${seed}`)

  const obstacle = await run.findObstacle?.()
  if (obstacle !== undefined) {
    print(`Not run, because ${obstacle}`)
    process.exitCode ??= NOT_RUN_EXIT_CODE
    continue
  }

  const startedMs = performance.now()
  const { faults, counts } = await run.run(size, { seed, print, isBrief })
  for (const [what, count] of Object.entries(counts)) {
    print(`${what.padEnd(24)} ${count}`)
  }

  print(`${'seconds'.padEnd(24)} ${Math.round((performance.now() - startedMs) / 1_000)}`)

  for (const fault of faults) {
    print(`fault: ${fault}`)
  }

  if (faults.length > 0) {
    process.exitCode = 1
  }
}
process.exit()
