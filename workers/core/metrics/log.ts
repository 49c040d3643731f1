// Writes one line of JSON for each failed or traced request, subject to a rate limit. A line
// contains the route's pattern, but never headers, addresses or bodies. Anything in an error that
// looks like a key, a pass or an id is redacted.

import { FULL, take } from '../../../protocol/core/base/token-bucket.ts'
import {
  LOG_ID_MAX,
  LOG_LINES_BURST,
  LOG_LINES_PER_SECOND,
  LOG_TEXT_MAX,
} from '../../../protocol/core/edge/trace/limits.ts'
import { counters } from './counters.ts'

export interface LogLine {
  readonly level: 'error' | 'info'
  readonly requestId: string
  readonly method: string
  readonly route: string
  readonly status: number
  readonly ms: number
  readonly traceId: string | undefined
  readonly failure: { readonly of: string; readonly error: unknown } | undefined
}

const RATE = { perSecond: LOG_LINES_PER_SECOND, burst: LOG_LINES_BURST }
let paidUntilMs = FULL
let suppressed = 0

export function log({ requestId, failure, ...line }: LogLine, nowMs: number): void {
  write(
    { ...line, requestId: requestId.length > LOG_ID_MAX ? shortened(requestId) : requestId },
    failure,
    nowMs,
  )
}

/**
 * Returns a handler that logs an error which does not fail its request, such as that of background
 * work.
 */
export function logFailure(of: string): (error: unknown) => undefined {
  return (error) => void write({ level: 'error' }, { of, error }, Date.now())
}

function write(line: object, failure: LogLine['failure'], nowMs: number): void {
  const taken = take(paidUntilMs, RATE, 1, nowMs)
  if (!taken.ok) {
    suppressed++
    counters.unlogged.add('')
    return
  }

  paidUntilMs = taken.paidUntilMs
  const entry = {
    at: new Date(nowMs).toISOString(),
    ...line,
    ...(failure === undefined ? {} : { failed: failure.of, error: errorText(failure.error) }),
    ...(suppressed === 0 ? {} : { suppressed }),
  }

  suppressed = 0

  // biome-ignore lint/suspicious/noConsole: what is written there is the platform's log
  console.log(JSON.stringify(entry))
}

/** Returns the error's name, message and stack. The stack is reduced to function names. */
function errorText(error: unknown): string {
  if (!(error instanceof Error)) {
    return redacted(typeof error)
  }

  const { name, message, stack = '' } = error
  const frames = stack
    .split('\n')
    .flatMap((line) => /^\s+at ([\w.#<>$ ]+)/.exec(line)?.[1]?.trim() ?? [])

  return [redacted(`${name}: ${message}`).slice(0, LOG_TEXT_MAX), ...frames.slice(0, 4)].join(' < ')
}

/** Matches long runs of the characters that keys, passes and ids consist of. */
const SECRET_PATTERN = /[\w\-+/=.%~]{20,}/g

function redacted(text: string): string {
  return text.replace(SECRET_PATTERN, shortened)
}

/** Keeps just enough of a value to tell ids apart. */
function shortened(text: string): string {
  return `${text.slice(0, 8)}…`
}
