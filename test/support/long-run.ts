// The interface for long-running randomized tests. `npm run test:long` finds them in the file
// long-runs.ts of each feature's tests.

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
  /** Why this machine cannot do the run. It is then skipped, unless the command line names it. */
  readonly skipReason?: string
  run(size: number, options: LongRunOptions): Promise<LongRunResult> | LongRunResult
}

export interface LongRunOptions {
  readonly seed: number
  readonly print: (line: string) => void
}

export interface LongRunResult {
  /** A one-sentence description of each failure that the run found. */
  readonly faults: readonly string[]
  /** Failures that depend on the machine's speed. They do not count in CI. */
  readonly speedFaults?: readonly string[]
  readonly counts: Readonly<Record<string, unknown>>
}

export type LongRuns = Readonly<Record<string, LongRun>>
