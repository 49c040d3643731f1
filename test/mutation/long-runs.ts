// `npm run test:long -- mutation [AREA]` tests the tests of the cryptographic and access-control
// code with Stryker. See README.md.

import { spawnSync } from 'node:child_process'
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { installFolder } from '../../scripts/install-folder.ts'
import { dist, root } from '../../scripts/paths.ts'
import type { LongRunResult, LongRuns } from '../support/long-run.ts'
import { AREAS, type Area, rangesOf } from './areas.ts'
import { findAllOutdated, findOutdated } from './quotes.ts'
import { describeMutant, type Mutant, readExplained } from './survivors.ts'

const STRYKER = join(import.meta.dirname, 'stryker')

interface Report {
  readonly files: Record<string, { readonly source: string; mutants: readonly Mutant[] }>
}

/** Installs Stryker if necessary, and returns the path of its command. */
function strykerCommand(): string {
  installFolder(STRYKER)
  return join(STRYKER, 'node_modules/@stryker-mutator/core/bin/stryker.js')
}

function configOf({ mutate, tests, skip = [] }: Area, folder: string) {
  const files = tests.flatMap((pattern) => globSync(pattern, { cwd: root }).sort())
  return {
    mutate: mutate.flatMap(rangesOf),
    plugins: [join(import.meta.dirname, 'plugins.ts')],
    testRunner: 'in-process',
    inProcess: { files: [...new Set(files)], skip },
    ignorers: ['messages'],
    coverageAnalysis: 'perTest',
    concurrency: 1,
    timeoutMS: 15_000,
    timeoutFactor: 2,
    incremental: true,
    incrementalFile: join(folder, 'incremental.json'),
    reporters: ['json', 'html', process.stdout.isTTY ? 'progress' : 'progress-append-only'],
    jsonReporter: { fileName: join(folder, 'report.json') },
    htmlReporter: { fileName: join(folder, 'report.html') },
    // Stryker mutates a copy of the sources. The copy finds the repository's node_modules above it,
    // and Node runs it without type checks.
    tempDirName: join(folder, 'sandbox'),
    ignorePatterns: ['/*', '!/client', '!/protocol', '!/workers', '!/test', '!/package.json'],
    symlinkNodeModules: false,
    disableTypeChecks: false,
    tsconfigFile: '',
    cleanTempDir: 'always',
    warnings: { slow: false },
  }
}

/**
 * Stryker would also reuse timeouts, and the survivors of tests whose helpers have changed. We let
 * it reuse only the kills.
 */
function keepOnlyKills(path: string): void {
  if (!existsSync(path)) {
    return
  }

  const report: Report = JSON.parse(readFileSync(path, 'utf8'))
  for (const file of Object.values(report.files)) {
    file.mutants = file.mutants.filter(({ status }) => status === 'Killed')
  }

  writeFileSync(path, JSON.stringify(report))
}

/**
 * Only a failed test is a kill. Stryker also counts a timeout as one, but a busy machine can cause
 * that.
 */
function judge(name: string, { files }: Report) {
  const unused = readExplained(name)
  const faults: string[] = []
  const counts = { mutants: 0, killed: 0, explained: 0 }

  for (const [file, { source, mutants }] of Object.entries(files)) {
    for (const each of mutants.filter(({ status }) => status !== 'Ignored')) {
      const mutant = describeMutant(source, each)
      const at = unused.findIndex((other) => other.file === file && other.mutant === mutant)
      counts.mutants++

      if (each.status === 'Killed') {
        counts.killed++
      } else if (at >= 0) {
        counts.explained += unused.splice(at, 1).length
      } else {
        faults.push(`${file}:${each.location.start.line} (${each.status}) ${mutant}`)
      }
    }
  }

  for (const { file, mutant } of unused) {
    faults.push(
      `survivors/${name}.md explains a mutant of ${file} that is killed or gone: ${mutant}`,
    )
  }

  return { faults, counts }
}

function testArea(name: string, area: Area): LongRunResult {
  const outdated = findOutdated(name, area)
  if (outdated.length > 0) {
    return { faults: outdated, counts: {} }
  }

  const folder = join(dist, 'mutation', name)
  const config = configOf(area, relative(root, folder))
  mkdirSync(folder, { recursive: true })
  rmSync(join(folder, 'report.json'), { force: true })
  keepOnlyKills(join(folder, 'incremental.json'))
  writeFileSync(join(folder, 'stryker.json'), JSON.stringify(config))

  const args = [strykerCommand(), 'run', join(folder, 'stryker.json')]
  const { status } = spawnSync(process.execPath, args, { cwd: root, stdio: 'inherit' })
  if (status !== 0) {
    return { faults: ['Stryker failed. Its output is above.'], counts: {} }
  }

  const { faults, counts } = judge(
    name,
    JSON.parse(readFileSync(join(folder, 'report.json'), 'utf8')),
  )

  return { faults, counts: { ...counts, report: config.htmlReporter.fileName } }
}

export const runs: LongRuns = {
  quotes: { run: () => ({ faults: findAllOutdated(), counts: {} }) },
  ...Object.fromEntries(
    Object.entries(AREAS).map(([name, area]) => [name, { run: () => testArea(name, area) }]),
  ),
}
