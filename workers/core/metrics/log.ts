// Writes one line of JSON for each failed or traced request, subject to a rate limit. A line
// contains the route's pattern, but never headers, addresses or bodies. Anything in an error that
// looks like a key, a pass or an id is redacted.

import { RateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import {
  LOG_ID_MAX,
  LOG_LINES_BURST,
  LOG_LINES_PER_SECOND,
  LOG_TEXT_MAX,
} from '../../../protocol/core/edge/trace.ts'
import { counters } from './counters.ts'
import { NO_LABELS } from './prometheus.ts'

export interface LogLine {
  readonly level: 'error' | 'info'
  readonly requestId: string
  readonly method: string
  readonly route: string
  readonly status: number
  readonly ms: number
  readonly traceId: string | undefined
  /** `activity` names what failed, such as a route or the method of an object. */
  readonly failure: { readonly activity: string; readonly error: unknown } | undefined
}

const RATE = { perSecond: LOG_LINES_PER_SECOND, burst: LOG_LINES_BURST }
const limiter = new RateLimiter()
/** The number of lines dropped since the last one that was written. The next line reports it. */
let suppressed = 0

export function log({ requestId, failure, ...line }: LogLine, nowMs: number): void {
  // A client can choose its own request id.
  const loggedId = requestId.length > LOG_ID_MAX ? shorten(requestId) : requestId
  write({ ...line, requestId: loggedId }, failure, nowMs)
}

/**
 * Returns a handler that logs an error which does not fail its request, such as that of background
 * work.
 */
export function logFailure(activity: string): (error: unknown) => undefined {
  return (error) => {
    write({ level: 'error' }, { activity, error }, Date.now())
    return undefined
  }
}

function write(line: object, failure: LogLine['failure'], nowMs: number): void {
  if (!limiter.take(RATE, 1, nowMs).ok) {
    suppressed++
    counters.suppressedLogLines.add(NO_LABELS)
    return
  }

  // JSON leaves out the fields that are undefined.
  const entry = {
    at: new Date(nowMs).toISOString(),
    ...line,
    failed: failure?.activity,
    error: failure && errorText(failure.error),
    suppressed: suppressed > 0 ? suppressed : undefined,
  }

  suppressed = 0

  // biome-ignore lint/suspicious/noConsole: this is the platform's log
  console.log(JSON.stringify(entry))
}

/** Captures the function's name in one line of a stack trace. */
const STACK_FRAME = /^\s+at ([\w.#<>$ ]+)/
const STACK_FRAMES_MAX = 4

/** Returns the error's name, message and stack. The stack is reduced to function names. */
function errorText(error: unknown): string {
  // Any other thrown value may be a request's data, so only its type is logged.
  if (!(error instanceof Error)) {
    return typeof error
  }

  const { name, message, stack = '' } = error
  const summary = redact(`${name}: ${message}`).slice(0, LOG_TEXT_MAX)
  const functionNames = stack
    .split('\n')
    .flatMap((line) => STACK_FRAME.exec(line)?.[1]?.trim() ?? [])

  return [summary, ...functionNames.slice(0, STACK_FRAMES_MAX)].join(' < ')
}

/** Matches long runs of the characters that keys, passes and ids consist of. */
const SECRET_PATTERN = /[\w\-+/=.%~]{20,}/g

function redact(text: string): string {
  return text.replace(SECRET_PATTERN, shorten)
}

/** Keeps just enough of a value to tell ids apart. */
function shorten(text: string): string {
  return `${text.slice(0, 8)}…`
}
