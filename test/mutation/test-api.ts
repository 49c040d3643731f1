// Stands in for the `vitest` module during a mutation run. It only collects the tests, so that
// runner.ts can run any one of them repeatedly without loading its file again. Assertions and mocks
// are vitest's own.

import { format } from 'node:util'
import { chai, expect } from 'vitest'

export { expect, expectTypeOf, vi } from 'vitest'

const sortedKeys = (_key: string, value: unknown) =>
  value?.constructor === Object
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value
const withoutLayout = (text: string) => text.replace(/[\s,]/g, '')

// Vitest's own matcher needs its test runner. The golden tests take snapshots of plain data, which
// vitest prints like JSON.
chai.Assertion.addMethod('toMatchInlineSnapshot', function (snapshot: string) {
  expect(withoutLayout(JSON.stringify(this._obj, sortedKeys))).toBe(withoutLayout(snapshot))
})

type Body = (...args: unknown[]) => unknown

/** A file, a `describe` block or a test. */
interface Suite {
  readonly kind: 'suite' | 'test'
  readonly title: string
  readonly body: Body
  readonly beforeAll: Body[]
  readonly beforeEach: Body[]
  readonly afterEach: Body[]
  readonly children: Suite[]
}

export interface Test {
  readonly title: string
  run(): Promise<void>
}

const suiteOf = (kind: Suite['kind'], title: string, body: Body): Suite => ({
  kind,
  title,
  body,
  beforeAll: [],
  beforeEach: [],
  afterEach: [],
  children: [],
})

let current: Suite
let cleanups: Body[] = []

/**
 * Builds `describe` or `it`. Both take a title, a function, and optionally options before the
 * function or a timeout after it.
 */
function declaration(kind: Suite['kind']) {
  const declare = (title: string, rest: unknown[], row: unknown[] = []) => {
    const body = rest.find((each) => typeof each === 'function') as Body
    current.children.push(suiteOf(kind, title, () => body(...row)))
  }
  const each =
    (rows: readonly unknown[]) =>
    (title: string, ...rest: unknown[]) => {
      for (const row of rows.map((each) => (Array.isArray(each) ? each : [each]))) {
        const shown = row.slice(0, title.match(/%[sdijo]/g)?.length ?? 0)
        declare(format(title, ...shown), rest, row)
      }
    }

  return Object.assign((title: string, ...rest: unknown[]) => declare(title, rest), { each })
}

export const describe = declaration('suite')
export const it = declaration('test')
export const beforeAll = (hook: Body) => current.beforeAll.push(hook)
export const beforeEach = (hook: Body) => current.beforeEach.push(hook)
export const afterEach = (hook: Body) => current.afterEach.push(hook)
export const onTestFinished = (hook: Body) => cleanups.unshift(hook)

async function runTest(body: Body, suites: readonly Suite[]): Promise<void> {
  cleanups = suites.flatMap((suite) => suite.afterEach).reverse()
  try {
    for (const hook of suites.flatMap((suite) => suite.beforeEach)) {
      await hook()
    }

    await body()
  } finally {
    for (const hook of cleanups) {
      await hook()
    }
  }
}

async function testsOf(suite: Suite, parents: readonly Suite[]): Promise<Test[]> {
  const { kind, body } = suite
  if (kind === 'test') {
    const titles = [...parents.slice(1), suite].map((each) => each.title)
    return [{ title: titles.join(' > '), run: () => runTest(body, parents) }]
  }

  current = suite
  await body()

  for (const hook of suite.beforeAll) {
    await hook()
  }

  const tests: Test[] = []
  for (const child of suite.children) {
    tests.push(...(await testsOf(child, [...parents, suite])))
  }

  return tests
}

/** Imports a test file and runs its `beforeAll` hooks. Returns its tests. */
export function collect(url: string): Promise<Test[]> {
  return testsOf(
    suiteOf('suite', url, () => import(url)),
    [],
  )
}
