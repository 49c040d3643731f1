// Helpers for a machine's deadlines, each of which is a time or undefined while it is not set.

export function hasPassed(deadlineMs: number | undefined, nowMs: number): boolean {
  return deadlineMs !== undefined && nowMs >= deadlineMs
}

/** Returns undefined if none of the deadlines is set. */
export function earliest(deadlinesMs: readonly (number | undefined)[]): number | undefined {
  const times = deadlinesMs.filter((time) => time !== undefined)
  return times.length === 0 ? undefined : Math.min(...times)
}
