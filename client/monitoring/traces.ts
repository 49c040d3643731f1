// Traces a sample of room messages, topic messages and compute tasks, if the edge has a trace
// collector.
//
// Each message or task has random bytes that its sender and receivers all know, such as its id.
// They use those bytes as the trace id, and decide from them alone whether to sample, so they agree
// without communicating. Finished spans are sent with the client's next report, and cost no extra
// request. Mail and private routes are never traced, because matching spans would tell the edge who
// writes to whom.

import { isReservedName } from '../../protocol/core/base/names.ts'
import { REPORT_SPANS_MAX } from '../../protocol/monitoring/limits.ts'
import type { ReportedSpan } from '../../protocol/monitoring/telemetry.ts'
import { nowMs } from '../core/index.ts'
import type { SpanOutcome, SpanStart, Tracer } from '../core/internals.ts'

/** Maps an id to a number from 0 to 1. The first byte is skipped, because it may contain flags. */
const sampleRank = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset).getUint32(1) / 2 ** 32

type FinishedSpan = Omit<ReportedSpan, 'agoMs'> & {
  /** When the span started. A report states this as an age, `agoMs`. */
  readonly atMs: number
}

export class Traces implements Tracer {
  #sampleFraction = 0
  #spans: FinishedSpan[] = []

  /** Sets the fraction of messages and tasks to trace, from 0 to 1. */
  setSampleFraction(fraction: number): void {
    this.#sampleFraction = fraction
  }

  /** Returns the function that ends the span, or undefined if it is not in the sample. */
  start(span: SpanStart): ((outcome: SpanOutcome) => void) | undefined {
    if (sampleRank(span.id) >= this.#sampleFraction) {
      return undefined
    }

    const atMs = nowMs()
    const id = span.id.slice()
    return (outcome) => {
      this.#spans.push({ ...span, id, outcome, atMs, durationMs: nowMs() - atMs })

      // Both ends keep the spans with the lowest ranks, so they tend to keep the same traces when
      // there are too many.
      this.#spans = this.#spans
        .sort((a, b) => sampleRank(a.id) - sampleRank(b.id))
        .slice(0, REPORT_SPANS_MAX)
    }
  }

  /**
   * Records the whole span of a message. `route` says how the message travels, such as 'direct'. A
   * receiver already knows that, while a sender passes a promise of it.
   */
  readonly traceMessage: Tracer['traceMessage'] = ({ kind, channel, id }, sizeBytes, route) => {
    if (isReservedName(channel)) {
      return
    }

    const isSender = typeof route !== 'string'
    const end = this.start({ type: kind, id, bytes: sizeBytes, isSender })
    if (end === undefined) {
      return
    }

    const endWithRoute = (via: string) => end(via === 'direct' ? 'direct' : 'relay')
    if (isSender) {
      route.then(endWithRoute, () => end('failed'))
    } else {
      endWithRoute(route)
    }
  }

  /** Removes and returns the finished spans. */
  take(): ReportedSpan[] {
    return this.#spans.splice(0).map(({ atMs, ...span }) => ({ ...span, agoMs: nowMs() - atMs }))
  }
}
