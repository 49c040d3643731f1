// `npm run cost` meters real browsers against local edges, and writes the results into the docs.
//
// It takes about 33 minutes. The scenarios run side by side in real time, because
// to a direct link a long jump of the clock looks like a frozen peer, which would wake a room.
//
// - `npm run cost -- chat mail` measures only those scenarios, and leaves the docs alone.
// - `--publish` writes those scenarios' rows into the docs, and keeps all others.
// - `--fast` skips the time between messages, in many small jumps of all clocks. A chat then takes
//   a few minutes. That keeps a core busy, so measure one scenario at a time. It can also add to
//   the GB-seconds.
// - `--minutes 2` shortens the visits, which overstates the cost of arriving. Such a run only
//   prints its tables.
// - `--resume` keeps the results that earlier runs have left in dist/cost, and measures the rest.

import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect, parseArgs } from 'node:util'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { untilTomorrowMs } from '../../protocol/core/edge/allowance/account.ts'
import { buildEdge } from '../../scripts/build-edge.ts'
import { formatMarkdown } from '../../scripts/format-markdown.ts'
import { dist, root } from '../../scripts/paths.ts'
import { openBrowser } from '../browser.ts'
import { serveSite } from '../site.ts'
import { Deployment, type Stage } from './deployment.ts'
import {
  breakdown,
  hasOnlyRows,
  type Result,
  type Results,
  sections,
  today,
  withRowsOf,
} from './report.ts'
import { IDLE_WATCH_PER_VISIT, SCENARIOS, type Scenario, type ScenarioName } from './scenarios.ts'

const PAGES = ['README.md', 'docs/cost.md', 'docs/guides/documents.md']
const SECTION = /<!-- cost (\w+) -->(.*?)<!-- end -->/gs
/** A user is assumed to be active for two hours a day, in five visits. */
const VISIT_MINUTES = 24
/** Scenarios start this far apart, so that they do not slow each other's handshakes. */
const STAGGER_MS = 5_000
const PREPARATION_MS_MAX = 300_000

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    minutes: { type: 'string', default: `${VISIT_MINUTES}` },
    fast: { type: 'boolean', default: false },
    publish: { type: 'boolean' },
    resume: { type: 'boolean' },
  },
})
const visitMinutes = Number(values.minutes)
const visitMs = 60_000 * visitMinutes
const scenarioMsMax = IDLE_WATCH_PER_VISIT * visitMs + PREPARATION_MS_MAX
const pace = values.fast ? 'on a fast clock' : 'in real time'

const folder = join(dist, 'cost', `${visitMinutes}-minutes${values.fast ? '-fast' : ''}`)
const fileOf = (name: string) => join(folder, `${name}.json`)
const print = (text: string) => process.stdout.write(`${text}\n`)

/** A scenario that fails leaves no result, and lets the others finish. */
async function measure(stage: Stage, name: ScenarioName): Promise<void> {
  const scenario: Scenario = SCENARIOS[name]
  rmSync(fileOf(name), { force: true })

  try {
    await using deployment = await Deployment.start(stage, scenario)
    const measurement = await withDeadline(scenario.run(deployment), scenarioMsMax, () => {
      throw new Error('It did not end in time.')
    })

    const result: Result = { ...scenario, ...measurement }
    writeFileSync(fileOf(name), JSON.stringify(result))
    print(`${name}, per ${scenario.unit}:\n${breakdown(result)}`)
  } catch (error) {
    print(`${name} failed: ${inspect(error)}`)
  }
}

async function measureSideBySide(names: readonly ScenarioName[]): Promise<void> {
  // The edges' clocks run ahead at the end, so we leave a wide margin.
  if (untilTomorrowMs(Date.now()) < scenarioMsMax + 3 * PREPARATION_MS_MAX) {
    throw new Error('The allowances would be reset during this run. Start it after 00:00 UTC.')
  }

  await buildEdge()
  mkdirSync(folder, { recursive: true })

  await using stack = new AsyncDisposableStack()
  const { port } = stack.use(await serveSite(['cost']))
  const newPage = await openBrowser(stack)
  const stage = { newPage, pageUrl: `http://127.0.0.1:${port}/cost/`, visitMs, isFast: values.fast }

  print(`Measuring visits of ${visitMinutes} minutes, ${pace}.`)
  await Promise.all(
    names.map((name, at) => sleep(at * STAGGER_MS).then(() => measure(stage, name))),
  )
}

function publish(results: Results): void {
  const texts = sections(results, visitMinutes)
  if (visitMinutes !== VISIT_MINUTES) {
    print(Object.values(texts).join('\n\n'))
    return
  }

  updatePages((name) => {
    if (texts[name] === undefined) {
      throw new Error(`There is no section "${name}".`)
    }

    return texts[name]
  })
}

/** The page states when and how the other rows were measured, so this one gets a note. */
function publishAlone(name: ScenarioName, result: Result): void {
  const note = [result.note, `measured on ${today()} ${pace}`].filter(Boolean).join(', ')
  updatePages((section, text) => withRowsOf(name, { ...result, note }, section, text))
}

function updatePages(update: (section: string, text: string) => string): void {
  const fill = (_: string, name: string, text: string) =>
    `<!-- cost ${name} -->\n\n${update(name, text.trim())}\n\n<!-- end -->`

  for (const page of PAGES) {
    const path = join(root, page)
    writeFileSync(path, formatMarkdown(readFileSync(path, 'utf8').replace(SECTION, fill)))
  }

  print(`Updated ${PAGES.join(', ')}.`)
}

const allNames = Object.keys(SCENARIOS)
const unknown = positionals.find((name) => !allNames.includes(name))
if (unknown !== undefined) {
  throw new Error(`There is no scenario "${unknown}". Choose from ${allNames.join(', ')}.`)
}

const names = (positionals.length > 0 ? positionals : allNames) as ScenarioName[]
if (values.fast && names.length > 1) {
  throw new Error('--fast measures one scenario at a time.')
}

if (values.publish && (visitMinutes !== VISIT_MINUTES || !names.every(hasOnlyRows))) {
  throw new Error('--publish needs whole visits, and scenarios on which no other table depends.')
}

const findMissing = () => names.filter((name) => !existsSync(fileOf(name)))
const due = values.resume ? findMissing() : names
if (due.length > 0) {
  await measureSideBySide(due)
}

const failed = findMissing()
if (failed.length > 0) {
  throw new Error(`These scenarios failed: ${failed.join(', ')}. Repeat them with --resume.`)
}

const read = (name: string) => JSON.parse(readFileSync(fileOf(name), 'utf8'))
if (positionals.length === 0) {
  publish(Object.fromEntries(names.map((name) => [name, read(name)])) as Results)
} else if (values.publish) {
  for (const name of names) {
    publishAlone(name, read(name))
  }
}
