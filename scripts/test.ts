// `npm test` runs the repository's checks, cheapest first, and stops at the first failure. `npm test -- --all` adds the tests tagged
// `slow`, as CI does. `npm run check` is the quick version: lint, types, the machine tests, and the edge and client tests of the features
// that changed since the branch left main.
//
// The last line of output is always `N passed, N failed`, because CI parses it. A failed step other than a test counts as one failure.

import { spawnSync } from 'node:child_process'
import { globSync, mkdirSync, readFileSync, rmSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { missingPlatforms } from '../test/support/platforms/programs.ts'
import { dist, root } from './paths.ts'

const report = join(dist, 'test-report.json')
const isQuick = process.argv.includes('--quick')

interface Report {
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly testResults: readonly {
    readonly assertionResults: readonly {
      readonly fullName: string
      readonly status: string
      readonly failureMessages: readonly string[] | null
    }[]
  }[]
}

function run(command: string, args: readonly string[]): boolean {
  const env = { ...process.env, WRANGLER_SEND_METRICS: 'false', WRANGLER_HIDE_BANNER: 'true' }
  const shell = process.platform === 'win32'
  return spawnSync(command, args, { cwd: root, stdio: 'inherit', env, shell }).status === 0
}

/** Returns the file names that a git command prints, or an empty list if there is no repository or no main branch. */
function git(...args: string[]): readonly string[] {
  return spawnSync('git', args, { cwd: root, encoding: 'utf8' }).stdout.split('\n').filter(Boolean)
}

/** Returns the state machine tests, plus the edge and client tests of the features that changed. */
function quickTests(): readonly string[] {
  const [base = 'HEAD'] = git('merge-base', 'HEAD', 'main')
  const changed = [...git('diff', '--name-only', base), ...git('ls-files', '--others', '--exclude-standard')]
  // The second segment of a path names the feature, as in client/mail/outbox.ts. Shorter paths, such as client/index.ts, are ignored.
  const code = changed.map((path) => path.split('/')).filter(([, , file]) => file !== undefined)
  const features = new Set(code.map(([, feature]) => feature))
  return globSync('test/**/*.test.ts', { cwd: root, exclude: ['**/node_modules'] }).filter((path) => {
    const [, suffix] = /\.(\w+)\.test\.ts$/.exec(path) ?? []
    if (suffix === undefined) return true
    return (suffix === 'edge' || suffix === 'client') && features.has(path.split(/[\\/]/)[1])
  })
}

function runTests(): boolean {
  const files = isQuick ? quickTests() : []
  // Slow tests start many pages and processes. With more workers than cores, they time out.
  const all = [`--maxWorkers=${Math.min(5, availableParallelism())}`]
  // The recipes are left out as a project, because even skipping their tests would install their libraries.
  const selection = process.argv.includes('--all') ? all : ['--tagsFilter=!slow', '--project=!recipes']
  const reporters = ['--reporter=dot', '--reporter=json', `--outputFile.json=${report}`]
  return run('vitest', ['run', ...files, ...selection, ...reporters])
}

// Without this flag, Biome would write colour codes to log files.
const colors = process.stdout.isTTY ? '--colors=force' : '--colors=off'
const steps: Record<string, () => boolean> = {
  lint: () => run('biome', ['ci', colors]),
  types: () => run('node', ['scripts/typecheck.ts']),
  tests: runTests,
}
if (!isQuick) steps.deploy = () => run('npm', ['exec', '--', 'wrangler', 'deploy', '--dry-run'])

mkdirSync(dist, { recursive: true })
rmSync(report, { force: true })
const seconds = (sinceMs: number) => `${((performance.now() - sinceMs) / 1000).toFixed(1)} s`
const startedMs = performance.now()
const summary: string[] = []
let isGood = true
for (const [name, step] of Object.entries(steps)) {
  const stepStartedMs = performance.now()
  console.log(`\n── ${name}`)
  isGood = step()
  summary.push(`${isGood ? 'ok  ' : 'FAIL'} ${name.padEnd(10)} ${seconds(stepStartedMs)}`)
  if (!isGood) break
}

let results: Report = { numPassedTests: 0, numFailedTests: 0, testResults: [] }
try {
  results = JSON.parse(readFileSync(report, 'utf8'))
} catch {
  // Vitest failed before running any test.
}
for (const { fullName, status, failureMessages } of results.testResults.flatMap(
  (file) => file.assertionResults,
))
  if (failureMessages?.[0] !== undefined) {
    const outcome = status === 'passed' ? 'passed when tried again' : 'FAILED'
    const line = `${outcome}: ${fullName}\n     ${failureMessages[0].split('\n')[0]}`
    // Failures come last, because a CI may keep only the end of the log.
    if (status === 'passed') summary.unshift(line)
    else summary.push(line)
  }
const missing = isQuick ? [] : await missingPlatforms()
if (missing.length > 0)
  summary.unshift(
    `skipped: the conformance suite in ${new Intl.ListFormat('en').format(missing)} (not installed)`,
    '     `npm run install:platforms` installs what is missing, and `npm test -- --all` runs the suite.',
  )
console.log(`\n${summary.join('\n')}\n     ${'all'.padEnd(10)} ${seconds(startedMs)}`)
const failed = isGood ? results.numFailedTests : Math.max(1, results.numFailedTests)
console.log(`${results.numPassedTests} passed, ${failed} failed`)
process.exit(isGood ? 0 : 1)
