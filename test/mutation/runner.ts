// The test runner that Stryker uses. Stryker's own runner for vitest starts a worker and imports
// the test files again for each mutant, which takes far longer than the test that kills it. This
// one keeps the tests loaded, tries the likeliest killers first, and stops at the first failure.
//
// Because mutants share a process, one of them could damage a fixture and make a test fail for the
// next. A failure therefore counts only if the same test then passes without the mutant. Otherwise
// the runner throws, and Stryker retries the mutant in a new process.

import { enableCompileCache, registerHooks } from 'node:module'
import { resolve } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import type { Test } from './test-api.ts'

/**
 * The global object through which Stryker's instrumented code selects a mutant and reports
 * coverage.
 */
interface Instrumentation {
  activeMutant?: string | undefined
  currentTestId?: string | undefined
  hitCount?: number
  /**
   * Instrumented code throws when a mutant has run this often, which ends an endless loop
   * regardless of the machine's load.
   */
  hitLimit?: number | undefined
  mutantCoverage?: {
    static: Record<string, number>
    perTest: Record<string, Record<string, number>>
  }
}

interface MutantRun {
  readonly activeMutant: { readonly id: string }
  /**
   * The tests that reach the mutant. Undefined if it runs only while a module loads, in which case
   * Stryker provides a new process.
   */
  readonly testFilter?: readonly string[]
  readonly hitLimit?: number
}

const API = import.meta.resolve('./test-api.ts')
/**
 * Stryker tests mutants in source order, so the tests that killed the last few mutants are likely
 * to kill the next.
 */
const RECENT_KILLERS_MAX = 3
/** The number of cases of a property test that does not set its own `numRuns`. */
const PROPERTY_RUNS = 25

/** The test files of an area, and parts of the titles of the tests to leave out. */
export type Selection = Readonly<Record<'files' | 'skip', readonly string[]>>

export class Runner {
  readonly #files: readonly string[]
  readonly #skip: readonly string[]
  readonly #state: Instrumentation = {}
  readonly #loaded = new Map<string, Map<string, Test>>()
  readonly #durationsMs = new Map<string, number>()
  #reloads = 0
  #killers: string[] = []
  #strayErrors: unknown[] = []
  #health: 'new' | 'used' | 'damaged' = 'new'

  constructor({ files, skip }: Selection) {
    this.#skip = skip
    this.#files = files
  }

  capabilities() {
    return { reloadEnvironment: false }
  }

  async init(): Promise<void> {
    enableCompileCache()
    Object.assign(globalThis, { __stryker__: this.#state })
    registerHooks({
      resolve: (name, context, next) =>
        next(name === 'vitest' && context.parentURL !== API ? API : name, context),
    })
    process.on('unhandledRejection', (error) => this.#strayErrors.push(error))

    const fc = await import('fast-check')
    fc.configureGlobal({ seed: 1, numRuns: PROPERTY_RUNS, endOnFailure: true })
  }

  /**
   * Runs all tests without a mutant. They run backwards, so that a test which depends on an earlier
   * one fails here.
   */
  async dryRun() {
    const tests: object[] = []
    for (const file of this.#files) {
      for (const id of [...(await this.#testsIn(file)).keys()].reverse()) {
        this.#state.currentTestId = id
        const failureMessage = await this.#failureOf(id)
        this.#state.currentTestId = undefined

        const status = failureMessage === undefined ? 0 : 1
        const timeSpentMs = this.#durationsMs.get(id)
        tests.push({ id, name: id, fileName: resolve(file), status, failureMessage, timeSpentMs })
      }
    }

    // Stryker would start a new process for each mutant that ran while a file loaded. That is
    // needed only if no test reaches the mutant.
    const { mutantCoverage } = this.#state
    for (const hits of Object.values(mutantCoverage?.perTest ?? {})) {
      for (const mutant of Object.keys(hits)) {
        delete mutantCoverage?.static[mutant]
      }
    }

    return { status: 'complete', tests, mutantCoverage }
  }

  async mutantRun({ activeMutant, testFilter, hitLimit }: MutantRun) {
    if (this.#health === 'damaged') {
      throw new Error('The previous mutant damaged this process.')
    }

    const isNew = this.#health === 'new'
    this.#health = 'used'

    // Stryker allows 100 times the usual count, to leave room for shrinking a property's
    // counterexample. We do not shrink.
    this.#state.hitLimit = hitLimit && Math.max(hitLimit / 10, 10_000)

    if (testFilter === undefined) {
      return this.#runStatic(activeMutant.id)
    }

    for (const id of this.#inOrder(testFilter)) {
      await this.#testsIn(fileOf(id))

      if (isNew && (await this.#failureOf(id)) !== undefined) {
        throw new Error(`${id} fails without a mutant.`)
      }

      this.#state.activeMutant = activeMutant.id
      const failure = await this.#failureOf(id)
      this.#state.activeMutant = undefined

      if (failure === undefined) {
        continue
      }

      if ((await this.#failureOf(id)) !== undefined) {
        this.#health = 'damaged'
        if (!isNew) {
          throw new Error(`${id} also fails without the mutant.`)
        }
      }

      this.#killers = [...new Set([id, ...this.#killers])].slice(0, RECENT_KILLERS_MAX)
      return killed([id], failure)
    }

    return { status: 'survived', nrOfTests: testFilter.length }
  }

  async #runStatic(mutant: string) {
    this.#state.activeMutant = mutant
    this.#state.hitLimit = undefined

    for (const file of this.#files) {
      const tests = await this.#testsIn(file).catch(String)
      if (typeof tests === 'string') {
        return killed([], tests)
      }

      for (const id of tests.keys()) {
        const failure = await this.#failureOf(id)
        if (failure !== undefined) {
          return killed([id], failure)
        }
      }
    }

    return { status: 'survived', nrOfTests: this.#durationsMs.size }
  }

  #inOrder(ids: readonly string[]): Set<string> {
    const durationMs = (id: string) => this.#durationsMs.get(id) ?? 0
    const fastestFirst = ids.toSorted((one, other) => durationMs(one) - durationMs(other))
    return new Set([...this.#killers.filter((id) => ids.includes(id)), ...fastestFirst])
  }

  async #testsIn(file: string): Promise<Map<string, Test>> {
    const known = this.#loaded.get(file)
    if (known !== undefined) {
      return known
    }

    const { collect } = await import('./test-api.ts')
    const tests = new Map<string, Test>()
    const { href } = pathToFileURL(file)
    const loaded = (await collect(href)).filter(
      ({ title }) => !this.#skip.some((part) => title.includes(part)),
    )

    // Golden tests compute their transcripts while they load, so each such file is one test that
    // loads the file again.
    const reload = async () => {
      for (const test of await collect(`${href}?${this.#reloads++}`)) {
        await test.run()
      }
    }

    for (const test of file.endsWith('golden.test.ts') ? [{ title: 'all', run: reload }] : loaded) {
      let id = `${file}: ${test.title}`
      while (tests.has(id)) {
        id += '+'
      }

      tests.set(id, test)
    }

    this.#loaded.set(file, tests)
    return tests
  }

  /**
   * Runs one test, and returns undefined if it passes. As in vitest, an unhandled rejection is a
   * failure.
   */
  async #failureOf(id: string): Promise<string | undefined> {
    const test = (await this.#testsIn(fileOf(id))).get(id)
    if (test === undefined) {
      throw new Error(`There is no test "${id}". Its title may be random.`)
    }

    const startedMs = Number(process.hrtime.bigint()) / 1e6
    this.#state.hitCount = 0
    this.#strayErrors = []

    try {
      await test.run()
      await nextTurn()

      if (this.#strayErrors.length > 0) {
        throw this.#strayErrors[0]
      }

      this.#durationsMs.set(id, Number(process.hrtime.bigint()) / 1e6 - startedMs)
      return undefined
    } catch (error) {
      return String(error).slice(0, 300)
    }
  }
}

const fileOf = (id: string) => id.slice(0, id.indexOf(': '))

function killed(killedBy: readonly string[], failureMessage: string) {
  return { status: 'killed', killedBy, failureMessage, nrOfTests: 1 }
}
