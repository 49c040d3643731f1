// The results of a test run, and the summary that is printed at its end.

import { REQUIREMENTS, type RequirementName } from '../../test/support/requirements.ts'

export interface Failure {
  readonly title: string
  /** The error's message, followed by the difference from the expected value and the stack. */
  readonly details: string
}

export interface Skip {
  readonly title: string
  /** Absent if the test was skipped without saying why. */
  readonly missing?: RequirementName | undefined
}

export interface FileResult {
  /** The path from the root of the repository. It is absent if a failure belongs to no file. */
  readonly file?: string | undefined
  readonly durationMs: number
  readonly passed: number
  readonly failures: readonly Failure[]
  readonly skips: readonly Skip[]
  /** What the file's tests and servers printed. It is kept only if something failed. */
  readonly output: string
}

export const EMPTY_RESULT: FileResult = {
  durationMs: 0,
  passed: 0,
  failures: [],
  skips: [],
  output: '',
}

export function countTests(results: readonly FileResult[]): { passed: number; failed: number } {
  return {
    passed: results.reduce((sum, result) => sum + result.passed, 0),
    failed: results.reduce((sum, result) => sum + result.failures.length, 0),
  }
}

/** Turns every skip into a failure, unless what the test lacks is declared optional. */
export function failUndeclaredSkips(result: FileResult): FileResult {
  const isDeclared = ({ missing }: Skip) =>
    missing !== undefined && REQUIREMENTS[missing].isOptional
  const failures = result.skips
    .filter((skip) => !isDeclared(skip))
    .map((skip) => ({ title: skip.title, details: explainSkip(skip) }))

  return {
    ...result,
    failures: [...result.failures, ...failures],
    skips: result.skips.filter(isDeclared),
  }
}

function explainSkip({ missing }: Skip): string {
  if (missing === undefined) {
    return 'Skipped without a reason (see test/support/requirements.ts)'
  }

  return `Skipped for lack of ${missing} (${REQUIREMENTS[missing].remedy})`
}

/** Returns a heading for each reason, followed by a line for each file that it affected. */
export function describeSkips(results: readonly FileResult[]): string[] {
  const linesByReason = new Map<string, string[]>()
  for (const { file, skips } of results) {
    for (const [reason, tests] of Map.groupBy(skips, explainSkip)) {
      const what = tests.length === 1 ? tests[0]?.title : `${tests.length} tests`
      const lines = linesByReason.get(reason) ?? []
      linesByReason.set(reason, [...lines, `  ${file}: ${what}`])
    }
  }

  return [...linesByReason].flatMap(([reason, lines]) => [`${reason}:`, ...lines.sort()])
}

export function describeFailures(results: readonly FileResult[]): string[] {
  return results.flatMap(({ file = 'Vitest', failures }) =>
    failures.flatMap(({ title, details }) => [
      `FAILED ${file}: ${title}`,
      `  ${details.split('\n', 1)[0]}`,
    ]),
  )
}

export function failedFiles(results: readonly FileResult[]): string[] {
  const failed = results.filter(({ failures }) => failures.length > 0)
  return [...new Set(failed.flatMap(({ file }) => file ?? []))].sort()
}
