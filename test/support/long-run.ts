// The interface for long-running randomized tests. `npm run test:long` finds them in the file
// long-runs.ts of each feature's tests.

/** The exit code if nothing failed, but the machine could not do a run. Automake uses it too. */
export const NOT_RUN_EXIT_CODE = 77

export interface LongRun {
  /**
   * The default size of the run, such as a number of schedules. The command line can override it.
   * Undefined if the size is fixed.
   */
  readonly size?: number
  /**
   * True if another run includes this run. In that case, it is executed separately only when the
   * command line names it.
   */
  readonly isPartOfAnother?: boolean
  /** Explains why this machine cannot do the run, or returns undefined if it can. */
  findObstacle?(): Promise<string | undefined> | string | undefined
  run(size: number, options: LongRunOptions): Promise<LongRunResult> | LongRunResult
}

export interface LongRunOptions {
  readonly seed: number
  readonly print: (line: string) => void
  /**
   * True in CI, where runs are tiny and share the cores. The run should shorten whatever its size
   * does not cover, and must not judge speed or a goal that needs a large sample.
   */
  readonly isBrief?: boolean
}

export interface LongRunResult {
  /** A one-sentence description of each failure that the run found. */
  readonly faults: readonly string[]
  readonly counts: Readonly<Record<string, unknown>>
}

export type LongRuns = Readonly<Record<string, LongRun>>
