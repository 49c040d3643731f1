// Records rows in results.json, and generates the tables and the chart of docs/benchmarks.md from
// that file. `node bench/publish.ts` regenerates them without measuring anything.

import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { cpus, type } from 'node:os'
import { join } from 'node:path'
import { findBrowser } from '../scripts/find-browser.mjs'
import { root } from '../scripts/paths.ts'
import { cached, type Row, sleep } from './benchmark.ts'
import { PAGE, RESULTS, type Result, renderPage } from './results-page.ts'

const readJson = (path: string) => JSON.parse(readFileSync(join(root, path), 'utf8'))
const output = (command: string, ...args: string[]) =>
  execFileSync(command, args, { cwd: root, encoding: 'utf8' }).trim()

/** Returns how many cores are busy, averaged over two seconds. */
export async function busyCores(): Promise<number> {
  const busyMs = () =>
    cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0)
  const beforeMs = busyMs()
  await sleep(2_000)

  return (busyMs() - beforeMs) / 2_000
}

const circumstances = cached(async (): Promise<Omit<Result, keyof Row>> => {
  const browser = await findBrowser()
  const versions = [
    `Node ${process.versions.node}`,
    `workerd ${readJson('node_modules/workerd/package.json').version}`,
    ...(browser === undefined
      ? []
      : [`Chromium ${/\d[\d.]+/.exec(output(browser, '--version'))?.[0]}`]),
  ]

  const isChanged = output('git', 'status', '--porcelain', '--', '*.ts') !== ''
  return {
    date: new Date().toISOString().slice(0, 10),
    commit:
      output('git', 'rev-parse', '--short', 'HEAD') + (isChanged ? ' with local changes' : ''),
    machine: `${cpus().length} cores (${cpus()[0]?.model.trim()}), ${type()}, ${versions.join(', ')}`,
  }
})

/**
 * Replaces the recorded rows that have the same names, and keeps all others. Rows that the page
 * does not show are ignored.
 */
export async function publish(rows: readonly Row[]): Promise<void> {
  const results = new Map((readJson(RESULTS) as Result[]).map((result) => [result.name, result]))
  for (const row of rows) {
    const samples = Object.entries(row.samples).map(([name, all]) => [
      name,
      all.map((value) => +value.toPrecision(5)),
    ])
    results.set(row.name, {
      ...row,
      samples: Object.fromEntries(samples),
      ...(await circumstances()),
    })
  }

  const { files, shown } = renderPage(readFileSync(join(root, PAGE), 'utf8'), [...results.values()])
  mkdirSync(join(root, 'docs', 'images', 'benchmarks'), { recursive: true })

  for (const [path, text] of files) {
    writeFileSync(join(root, path), text)
  }

  // One line for each row keeps the diff of an update readable.
  writeFileSync(
    join(root, RESULTS),
    `[${shown.map((result) => `\n${JSON.stringify(result)}`).join(',')}\n]\n`,
  )
}

if (import.meta.main) {
  await publish([])
}
