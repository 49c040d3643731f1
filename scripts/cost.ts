// `npm run cost` measures real clients in the production-like mode, and records the results in
// docs/cost.md. `npm run cost -- direct mail` measures only those scenarios, and prints the cost of
// each class and method. `--minutes 5` shortens each simulated user session. `--real-time` runs the
// sessions without advancing any clock, to check that the simulation is accurate.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { buildEdge } from './build-edge.ts'
import { breakdown, type Result, tables } from './cost/report.ts'
import { type Measurement, SCENARIOS } from './cost/scenarios.ts'
import { formatMarkdown } from './format-markdown.ts'
import { root } from './paths.ts'

const { values, positionals } = parseArgs({
  allowPositionals: true,
  // A user is assumed to be active for two hours a day, in five sessions of 24 minutes.
  options: { minutes: { type: 'string', default: '24' }, 'real-time': { type: 'boolean' } },
})
const names = positionals.length > 0 ? positionals : Object.keys(SCENARIOS)
const print = (text: string) => process.stdout.write(`${text}\n`)

async function measure(name: string): Promise<Result> {
  const scenario = SCENARIOS[name]
  if (scenario === undefined) {
    throw new Error(
      `There is no scenario "${name}". Choose from ${Object.keys(SCENARIOS).join(', ')}.`,
    )
  }

  const startMs = performance.now()
  const args = [
    name,
    JSON.stringify({ visitSeconds: 60 * Number(values.minutes), isRealTime: values['real-time'] }),
  ]
  const child = fork(join(import.meta.dirname, 'cost', 'measure.ts'), args, {
    execArgv: ['--disable-warning=ExperimentalWarning'],
  })
  let measurement: Measurement | undefined
  child.on('message', (message: Measurement) => {
    measurement = message
  })
  await once(child, 'close')

  if (measurement === undefined) {
    throw new Error(`The scenario "${name}" failed.`)
  }

  print(`${name}: measured in ${Math.round((performance.now() - startMs) / 1_000)} s`)

  if (positionals.length > 0) {
    print(breakdown(measurement.meters))
  }

  return { ...scenario, ...measurement }
}

await buildEdge()
const results: Result[] = []
const waiting = names.entries()
const work = async () => {
  for (const [at, name] of waiting) {
    results[at] = await measure(name)
  }
}
// Run two scenarios per core, because each spends about half of its time waiting.
await Promise.all(Array.from({ length: 2 * availableParallelism() }, work))
print(`\n${tables(results)}`)

if (process.argv.length === 2) {
  const path = join(root, 'docs', 'cost.md')
  const recorded = `\n\nMeasured on ${new Date().toISOString().slice(0, 10)}.\n\n${tables(results)}\n\n`
  const section = /(?<=<!-- measured -->).*(?=<!-- end -->)/s
  const page = readFileSync(path, 'utf8').replace(section, () => recorded)
  writeFileSync(path, formatMarkdown(page))
}
