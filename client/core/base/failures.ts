// Counts errors in background work, because no caller is waiting to receive them.
// `status().report.failures` shows the counts.

export type FailureCounts = Readonly<
  Record<string, { readonly count: number; readonly last: string }>
>

export class Failures {
  /**
   * The number of failures and the latest error for each activity. Undefined if nothing has failed.
   */
  counts: FailureCounts | undefined
  #isClosed = false

  /** Returns an error handler that counts failures under the name of this activity. */
  reporter(activity: string): (error: unknown) => undefined {
    return (error) => {
      if (!this.#isClosed) {
        const count = (this.counts?.[activity]?.count ?? 0) + 1
        this.counts = { ...this.counts, [activity]: { count, last: String(error) } }
      }
    }
  }

  /** Stops counting, because the work that a closing client interrupts has not failed. */
  close(): void {
    this.#isClosed = true
  }
}
