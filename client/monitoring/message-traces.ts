// Traces a sample of the messages in rooms, if the edge has a trace collector.
//
// Messages carry no trace context. Their ids are random and travel encrypted, so the sender and all
// receivers can decide from the id alone whether a message is sampled, and use that id as the trace
// id. The spans wait for the client's next report, and cost no extra request. Messages outside
// rooms are never traced, because matching spans would tell the edge who sent a piece of mail.

import type { ReportedSpan } from '../../protocol/monitoring/client-report.ts'
import { REPORT_SPANS_MAX } from '../../protocol/monitoring/limits.ts'
import { nowMs, type Via } from '../core/index.ts'

/** Maps an id to a number from 0 to 1. The first byte is skipped, because it contains flags. */
const rankOf = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset).getUint32(1) / 2 ** 32

export class MessageTraces {
  /** The fraction of messages to trace, as set by the edge. */
  sample = 0
  #spans: (Omit<ReportedSpan, 'agoMs'> & { readonly atMs: number })[] = []

  /** `outcome` is the result of sending a message, or the route by which a message has arrived. */
  readonly trace = (channel: string, id: Uint8Array, outcome: Promise<Via> | Via): void => {
    if (this.sample === 0 || rankOf(id) >= this.sample || channel.startsWith('waypost/')) return
    const atMs = nowMs()
    const add = (via?: Via) => {
      const flags = {
        isSender: typeof outcome !== 'string',
        failed: !via,
        direct: via === 'direct',
      }
      this.#spans.push({ id: id.slice(), ...flags, atMs, durationMs: nowMs() - atMs })
      // Both ends keep the spans with the lowest ranks, so they tend to keep the same messages when
      // there are too many.
      this.#spans = this.#spans
        .sort((a, b) => rankOf(a.id) - rankOf(b.id))
        .slice(0, REPORT_SPANS_MAX)
    }
    if (typeof outcome === 'string') add(outcome)
    else outcome.then(add, () => add())
  }

  take(): ReportedSpan[] {
    return this.#spans.splice(0).map(({ atMs, ...span }) => ({ ...span, agoMs: nowMs() - atMs }))
  }
}
