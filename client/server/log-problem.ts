// Writes to the application's log about problems that repeat with every request, such as an outage
// of the edge.

import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'

const ONCE_A_MINUTE = { perSecond: 1 / 60, burst: 1 }
/** There are fewer kinds of problem than this. */
const KINDS_MAX = 32
const linesByKind = /* @__PURE__ */ new BucketTable(KINDS_MAX)

/** Logs one line without a stack trace, unless this kind was logged within the last minute. */
export function logProblem(kind: string, text: string): void {
  if (linesByKind.take(kind, ONCE_A_MINUTE, Date.now()).ok) {
    // biome-ignore lint/suspicious/noConsole: this is the server's log
    console.warn(`Waypost: ${text}`)
  }
}
