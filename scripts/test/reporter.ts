// Vitest's default reporter, without its line for each file that passes, and with a summary of what
// was skipped and why. It ends with the line `N passed, N failed`, which CI systems read, and saves
// each file's result and duration in dist/test-report.json.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { SerializedError } from 'vitest'
import {
  DefaultReporter,
  type TestCase,
  type TestModule,
  type TestRunEndReason,
  type TestSpecification,
  type TestSuite,
} from 'vitest/node'
import { REQUIREMENTS, type RequirementName } from '../../test/support/requirements.ts'
import { repositoryPath } from '../paths.ts'
import { lacksChromium } from './sequencer.ts'

/** A terminal shows the progress live. A log gets a line whenever this many files have ended. */
const FILES_PER_LINE = 50

const COVERAGE_NOTE = `Coverage counts only the code that tests import. It cannot see the bundled product in
simulations, real edges and browsers, or other processes, so a line that it misses may be tested.`

interface Skip {
  readonly title: string
  /** Absent if the test was skipped without saying why. */
  readonly missing?: RequirementName | undefined
}

interface FileResult {
  readonly file: string
  readonly durationMs: number
  readonly passed: number
  /** The titles of what has failed. Vitest prints the details. */
  readonly failures: readonly string[]
  readonly skips: readonly Skip[]
}

export default class SummaryReporter extends DefaultReporter {
  #files: readonly TestSpecification[] = []
  #endedCount = 0

  override onTestRunStart(files: readonly TestSpecification[]): void {
    super.onTestRunStart(files)
    this.#files = files
    this.#endedCount = 0

    const suite = process.env.WAYPOST_TEST_SUITE ?? 'all'
    if (suite !== 'all') {
      this.log(`Running the ${suite} suite. To run other tests, name their files or pass --all.`)
    }
  }

  protected override printTestModule(module: TestModule): void {
    if (!module.ok() || this.#files.length === 1) {
      super.printTestModule(module)
    }

    this.#endedCount += 1
    if (!this.isTTY && this.#endedCount % FILES_PER_LINE === 0) {
      const seconds = Math.round((performance.now() - this.start) / 1_000)
      this.log(`${this.#endedCount} of ${this.#files.length} files, ${seconds} s`)
    }
  }

  override onTestRunEnd(
    modules: readonly TestModule[],
    unhandled: readonly SerializedError[],
    reason: TestRunEndReason,
  ): void {
    super.onTestRunEnd(modules, unhandled, reason)
    if (reason === 'interrupted') {
      return
    }

    const results = this.#files.map(toResult)
    const folder = join(this.ctx.config.root, 'dist')
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, 'test-report.json'), JSON.stringify(results, undefined, 2))

    if (this.ctx.config.coverage.enabled) {
      this.log(`${COVERAGE_NOTE}\n`)
    }

    const passed = results.reduce((sum, result) => sum + result.passed, 0)
    const skips = results.flatMap(describeSkips).sort()
    const failures = [
      ...results.flatMap(describeFailures),
      ...unhandled.map(({ message }) => `FAILED with an unhandled error: ${message}`),
    ]
    if (passed + skips.length + failures.length === 0 && !this.ctx.config.passWithNoTests) {
      failures.push('FAILED because no test matches')
    }

    this.log([...skips, ...failures, `${passed} passed, ${failures.length} failed`].join('\n'))
    if (failures.length > 0) {
      process.exitCode = 1
    }
  }
}

function toResult(specification: TestSpecification): FileResult {
  const { moduleId, testModule: module } = specification
  const file = repositoryPath(moduleId)
  const empty = { file, durationMs: 0, passed: 0, failures: [], skips: [] }
  if (lacksChromium(specification)) {
    return { ...empty, skips: [{ title: 'all tests', missing: 'Chromium' }] }
  }
  if (module === undefined || ['queued', 'pending'].includes(module.state())) {
    return { ...empty, failures: ['no result'] }
  }

  const { children } = module
  const { duration, collectDuration, setupDuration } = module.diagnostic()
  const failedSuites = [module, ...children.allSuites()].filter((each) => each.errors().length > 0)

  return {
    file,
    durationMs: Math.round(duration + collectDuration + setupDuration),
    passed: [...children.allTests('passed')].length,
    failures: [
      ...failedSuites.map(() => 'setup or cleanup'),
      ...Array.from(children.allTests('failed'), (test) => test.fullName),
    ],
    skips: [...children.allTests('skipped')]
      .filter((test) => isSelected(test, specification) && !hasFailedSetup(test))
      .map((test) => ({ title: test.fullName, missing: test.meta().missing })),
  }
}

/** Vitest calls a test skipped if `-t NAME` or `FILE:LINE` leaves it out. */
function isSelected(test: TestCase, { project, testLines }: TestSpecification): boolean {
  const hasName = project.vitest.getGlobalTestNamePattern()?.test(test.fullName) ?? true
  return hasName && (testLines?.includes(test.location?.line ?? 0) ?? true)
}

/** It also does so if a hook failed before the test. That failure is reported by itself. */
function hasFailedSetup({ parent }: TestCase | TestSuite): boolean {
  return parent.errors().length > 0 || (parent.type === 'suite' && hasFailedSetup(parent))
}

function describeFailures({ file, failures, skips }: FileResult): string[] {
  const isStrict = process.env.WAYPOST_TEST_STRICT === 'true'
  const isOptional = ({ missing }: Skip) => missing && REQUIREMENTS[missing].isOptional
  const forbidden = skips.filter((skip) => isStrict && !isOptional(skip))

  const titles = [...failures, ...forbidden.map(({ title }) => `${title} (skipped)`)]
  return titles.map((title) => `FAILED ${file}: ${title}`)
}

function describeSkips({ file, skips }: FileResult): string[] {
  return [...Map.groupBy(skips, ({ missing }) => missing)].map(([missing, tests]) => {
    const reason = missing
      ? `for lack of ${missing} (${REQUIREMENTS[missing].remedy})`
      : 'without a reason (see test/support/requirements.ts)'
    const what = tests.length === 1 ? tests[0]?.title : `${tests.length} tests`

    return `Skipped ${reason}:\n  ${file}: ${what}`
  })
}
