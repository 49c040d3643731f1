// The optional part of a client's monitoring report (client-report.ts). It holds trace spans and
// outside links, which lead to fellow subscribers of a topic who share no room with the client. It
// has a codec of its own, so that a page without tracing or topics does not download it.

import * as t from '../../core/base/formats/codec.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'
import { counterCodec, millisecondsCodec } from './client-report.ts'
import { REPORT_LINKS_MAX, REPORT_SPANS_MAX } from './limits.ts'

/**
 * A trace span for the sending or arrival of a sampled message, request or task. It names no
 * content, channel, room or peer.
 */
const spanCodec = t.record({
  /** The id of the trace. */
  id: t.bytes(16),
  type: t.oneOf('message', 'request', 'topic message', 'task', 'round'),
  isSender: t.flag,
  /** The path that a message took. A task is just `done`. */
  outcome: t.oneOf('failed', 'done', 'direct', 'relay'),
  bytes: counterCodec,
  /**
   * How long before the report the span began. We send no timestamp, because the clocks of devices
   * are often wrong.
   */
  agoMs: counterCodec,
  durationMs: counterCodec,
})

/** Other links name their peer by its address in the room. An outside link needs the full id. */
const outsideLinkCodec = t.record({
  peer: peerIdCodec,
  direct: t.flag,
  roundTripMs: millisecondsCodec,
})

const telemetryCodec = t.record({
  spans: t.list(spanCodec, { count: t.u8, max: REPORT_SPANS_MAX }),
  outsideLinks: t.list(outsideLinkCodec, { count: t.u8, max: REPORT_LINKS_MAX }),
})

export type ReportedSpan = t.Infer<typeof spanCodec>
export type ReportedOutsideLink = t.Infer<typeof outsideLinkCodec>
export type Telemetry = t.Infer<typeof telemetryCodec>

export const NO_TELEMETRY: Telemetry = { spans: [], outsideLinks: [] }

export function encodeTelemetry(telemetry: Telemetry): Uint8Array {
  return t.encode(telemetryCodec, telemetry)
}

export function tryDecodeTelemetry(bytes: Uint8Array): Telemetry | undefined {
  return t.tryDecode(telemetryCodec, bytes)
}
