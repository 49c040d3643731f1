// Reports errors that no caller will see, such as those of an object's background work.
//
// A failure can repeat with every request, for example while the trace collector is down. Each
// problem therefore has its own rate limit, so that a frequent one cannot hide the others.

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { RateLimiter } from '../../protocol/core/base/token-bucket.ts'
import { LOG_LINES_BURST, LOG_LINES_PER_SECOND } from '../../protocol/core/edge/trace.ts'

const RATE = { perSecond: LOG_LINES_PER_SECOND, burst: LOG_LINES_BURST }
/** Some problems name an object, so there is no fixed number of them. */
const PROBLEMS_MAX = 100

interface ProblemLog {
  readonly limiter: RateLimiter
  /** The number of lines dropped since the last one that was written. The next line reports it. */
  suppressed: number
}

const logsByProblem = new BoundedMap<string, ProblemLog>(PROBLEMS_MAX)

/** Writes a warning to the platform's log. `problem` says what could not be done. */
export function logFailure(problem: string, error: unknown): void {
  const log = logsByProblem.get(problem) ?? { limiter: new RateLimiter(), suppressed: 0 }
  logsByProblem.set(problem, log)

  if (!log.limiter.take(RATE, 1, Date.now()).ok) {
    log.suppressed++
    return
  }

  const note = log.suppressed > 0 ? ` (${log.suppressed} more were not logged)` : ''
  log.suppressed = 0

  // biome-ignore lint/suspicious/noConsole: this is the platform's log
  console.warn(`${problem}: ${error}${note}`)
}
