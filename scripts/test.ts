// `npm test` runs one of the suites in test/suites.ts, and meanwhile checks types. Nothing is
// retried. The summary contains the line `N passed, N failed`, which CI systems read.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { FILES_WITH_CHROMIUM, SUITES } from '../test/suites.ts'
import { REQUIREMENTS } from '../test/support/requirements.ts'
import { dist, repositoryPath, root } from './paths.ts'
import { formatDuration, Progress } from './test/progress.ts'
import {
  countTests,
  describeFailures,
  describeSkips,
  EMPTY_RESULT,
  type FileResult,
  failedFiles,
  failUndeclaredSkips,
} from './test/results.ts'
import { type Check, runCheck } from './test/run-check.ts'
import { runVitest } from './test/run-vitest.ts'

const USAGE = `npm test                   The product's types, and the quicker tests of every feature
npm test -- --integration  What CI runs after that: lint, all types, and further tests
npm test -- --all          Everything, with all random cases
npm test -- PATH…          Only the tests in these files or folders
npm test -- --strict       Also fail if a test is skipped for an undeclared reason`

const LOG = 'dist/test.log'

function refuse(problem: string): never {
  console.error(`${problem}\n\n${USAGE}`)
  process.exit(2)
}

function readArguments() {
  const flag = { type: 'boolean', default: false } as const
  try {
    const options = { all: flag, integration: flag, strict: flag, help: flag }
    return parseArgs({ options, allowPositionals: true })
  } catch (error) {
    return refuse((error as Error).message)
  }
}

const { values: flags, positionals: paths } = readArguments()

function selectFiles(): readonly string[] {
  if (paths.length > 0) {
    return [...new Set(paths.flatMap(findTestsAt))]
  }

  if (flags.all) {
    return SUITES.all
  }

  return flags.integration ? SUITES.integration : SUITES.standard
}

function findTestsAt(path: string): string[] {
  const wanted = repositoryPath(resolve(root, path))
  const files = SUITES.all.filter((file) => file === wanted || file.startsWith(`${wanted}/`))
  return files.length > 0 ? files : refuse(`There are no tests at ${path}.`)
}

function printStep(name: string, hasPassed: boolean): void {
  console.log(`${hasPassed ? 'ok  ' : 'FAIL'} ${name}, ${formatDuration(performance.now())}`)
}

function selectChecks(): Check[] {
  if (paths.length > 0) {
    return []
  }

  if (!flags.all && !flags.integration) {
    return [{ script: 'typecheck', args: ['--product'] }]
  }

  return [
    { script: 'typecheck', args: ['--all'] },
    { script: 'lint', args: [] },
  ]
}

/** Resolves to the checks that have failed. */
async function runChecks(progress: Progress): Promise<Check[]> {
  const failed: Check[] = []

  async function runAndReport(check: Check): Promise<void> {
    const { hasPassed, output } = await runCheck(check)
    progress.clear()
    process.stdout.write(output)
    printStep(check.script, hasPassed)

    if (!hasPassed) {
      failed.push(check)
    }
  }

  await Promise.all(selectChecks().map(runAndReport))
  return failed
}

function printRepeatCommand(command: string, args: readonly string[]): void {
  const words = args.length > 0 ? [command, '--', ...args] : [command]
  console.log(`\nTo repeat what failed:\n${words.join(' ')}`)
}

function printFailures({ file = 'Vitest', failures, output }: FileResult): void {
  for (const { title, details } of failures) {
    console.log(`\nFAILED ${file}: ${title}\n${details}\n`)
  }

  if (output !== '') {
    console.log(`The last output of ${file}:\n${output}\n`)
  }
}

async function runTests(files: readonly string[], progress: Progress): Promise<FileResult[]> {
  const results: FileResult[] = []

  function onResult(reported: FileResult): void {
    const result = flags.strict ? failUndeclaredSkips(reported) : reported
    results.push(result)
    progress.clear()
    printFailures(result)
    progress.update(results)
  }

  const lacksBrowser = (file: string) =>
    FILES_WITH_CHROMIUM.has(file) && !REQUIREMENTS.Chromium.isMet
  for (const file of files.filter(lacksBrowser)) {
    onResult({ ...EMPTY_RESULT, file, skips: [{ title: 'all tests', missing: 'Chromium' }] })
  }

  const runnable = files.filter((file) => !lacksBrowser(file))
  if (runnable.length > 0) {
    progress.update(results)
    const cases = flags.all ? 'all' : 'sample'
    await runVitest({
      config: 'vitest.config.ts',
      files: runnable,
      cases,
      logPath: join(root, LOG),
      onResult,
    })
  }

  progress.clear()
  printStep('tests', countTests(results).failed === 0)
  return results
}

function printSummary(results: readonly FileResult[], failedChecks: readonly Check[]): void {
  const { passed, failed } = countTests(results)
  const lines = [
    ...describeSkips(results),
    ...describeFailures(results),
    `The run took ${formatDuration(performance.now())}, and its log is ${LOG}.`,
    `${passed} passed, ${failed + failedChecks.length} failed`,
  ]

  console.log(`\n${lines.join('\n')}`)

  for (const { script, args } of failedChecks) {
    printRepeatCommand(`npm run ${script}`, args)
  }

  if (failed > 0) {
    const sameFlags = process.argv.slice(2).filter((word) => word.startsWith('--'))
    const files = failedFiles(results)
    printRepeatCommand('npm test', [...sameFlags, ...(files.length > 0 ? files : paths)])
  }
}

if (flags.help) {
  console.log(USAGE)
  process.exit(0)
}

// Without a handler, this signal would skip the exit listener that stops Vitest.
process.once('SIGTERM', () => process.exit(143))

const files = selectFiles()
const hint = flags.all || paths.length > 0 ? '' : ' `npm test -- --all` runs them all.'
console.log(`Running ${files.length} of ${SUITES.all.length} test files.${hint}`)

mkdirSync(dist, { recursive: true })
const progress = new Progress(files.length)
const [results, failedChecks] = await Promise.all([runTests(files, progress), runChecks(progress)])
writeFileSync(join(dist, 'test-report.json'), JSON.stringify(results, undefined, 2))

printSummary(results, failedChecks)
process.exitCode = countTests(results).failed + failedChecks.length > 0 ? 1 : 0
