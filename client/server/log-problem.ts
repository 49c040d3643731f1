// Writes to the application's log about problems that repeat with every request, such as an outage
// of the edge.

import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'

const ONCE_A_MINUTE = { perSecond: 1 / 60, burst: 1 }
/** There are fewer kinds of problem than this. */
const KINDS_MAX = 32
const linesByKind = /* @__PURE__ */ new BucketTable(KINDS_MAX)

const OUTAGE_CODES: readonly ErrorCode[] = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

/** True if the edge is down or overloaded, which is no mistake of the application. */
export function isOutage(error: unknown): boolean {
  return error instanceof WaypostError && OUTAGE_CODES.includes(error.code)
}

/** Logs one line without a stack trace, unless this kind was logged within the last minute. */
export function logProblem(kind: string, text: string): void {
  if (linesByKind.take(kind, ONCE_A_MINUTE, Date.now()).ok) {
    // biome-ignore lint/suspicious/noConsole: this is the server's log
    console.warn(`Waypost: ${text}`)
  }
}
