// A Vitest reporter that sends each file's result to the parent process (see run-vitest.ts).

import type { SerializedError, UserConsoleLog } from 'vitest'
import type { Reporter, TestCase, TestModule, TestSuite, Vitest } from 'vitest/node'
import { repositoryPath } from '../paths.ts'
import { EMPTY_RESULT, type Failure, type FileResult } from './results.ts'

/** Only the end of a file's output is printed. The log has the rest. */
const OUTPUT_LENGTH_MAX = 4_000
const STACK_FRAMES_MAX = 6

export default class ParentReporter implements Reporter {
  #vitest: Vitest | undefined
  readonly #outputs = new Map<string, string>()

  onInit(vitest: Vitest): void {
    this.#vitest = vitest
  }

  onUserConsoleLog({ taskId = '', content }: UserConsoleLog): void {
    const path = this.#vitest?.state.idMap.get(taskId)?.file.filepath
    if (path !== undefined) {
      const output = (this.#outputs.get(path) ?? '') + content
      this.#outputs.set(path, output.slice(-OUTPUT_LENGTH_MAX))
    }
  }

  async onTestModuleEnd(module: TestModule): Promise<void> {
    const failures = findFailures(module)
    const skipped = [...module.children.allTests('skipped')].filter((test) => !hasFailedSetup(test))
    const { duration, collectDuration, setupDuration } = module.diagnostic()

    const output = this.#outputs.get(module.moduleId) ?? ''
    this.#outputs.delete(module.moduleId)

    await send({
      file: repositoryPath(module.moduleId),
      durationMs: Math.round(duration + collectDuration + setupDuration),
      passed: [...module.children.allTests('passed')].length,
      failures,
      skips: skipped.map((test) => ({ title: test.fullName, missing: test.meta().missing })),
      output: failures.length > 0 ? output : '',
    })
  }

  async onTestRunEnd(
    _: readonly TestModule[],
    unhandled: readonly SerializedError[],
  ): Promise<void> {
    for (const error of unhandled) {
      const path = error.VITEST_TEST_PATH
      const file = typeof path === 'string' ? repositoryPath(path) : undefined
      await send({ ...EMPTY_RESULT, file, failures: [toFailure('an unhandled error', [error])] })
    }
  }
}

function findFailures(module: TestModule): Failure[] {
  const inHooks = [module, ...module.children.allSuites()]
    .filter((suite) => suite.errors().length > 0)
    .map((suite) => toFailure('setup or cleanup', suite.errors()))
  const inTests = [...module.children.allTests('failed')].map((test) =>
    toFailure(test.fullName, test.result().errors ?? []),
  )

  return [...inHooks, ...inTests]
}

/** Vitest calls a test skipped if a hook failed before it. That failure is reported by itself. */
function hasFailedSetup({ parent }: TestCase | TestSuite): boolean {
  return parent.errors().length > 0 || (parent.type === 'suite' && hasFailedSetup(parent))
}

function toFailure(title: string, errors: readonly SerializedError[]): Failure {
  return { title, details: errors.map(describeError).join('\n') }
}

function describeError({ name, message, diff, stack = '', cause }: SerializedError): string {
  const frames = stack
    .split('\n')
    .filter((line) => /^\s+at /.test(line) && !/node_modules|node:internal/.test(line))
    .slice(0, STACK_FRAMES_MAX)
  const causedBy = cause?.message && `Caused by ${describeError(cause)}`

  return [`${name}: ${message}`, diff, ...frames, causedBy].filter(Boolean).join('\n')
}

function send(result: FileResult): Promise<void> {
  return new Promise((resolve, reject) => {
    if (process.send === undefined) {
      throw new Error('this reporter works only under `npm test`')
    }

    process.send(result, (error: Error | null) => (error ? reject(error) : resolve()))
  })
}
