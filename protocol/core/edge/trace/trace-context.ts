// Parses and formats the W3C `traceparent` header, which identifies the trace that a request
// belongs to:
//
// 00-<32 hex: trace>-<16 hex: span of the caller>-<2 hex: flags; the last bit means sampled>

import { toHex } from '../../base/encoding.ts'

export interface TraceContext {
  readonly traceId: string
  readonly spanId: string
  readonly sampled: boolean
}

/** The name of the trace header, which the Worker also sets on its requests to Durable Objects. */
export const TRACE_HEADER = 'traceparent'

const TRACEPARENT_PATTERN = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const ALL_ZEROS = /^0+$/
const SAMPLED_FLAG = 1

/** Returns undefined if the header is invalid. */
export function parseTraceparent(text: string | null | undefined): TraceContext | undefined {
  const match = TRACEPARENT_PATTERN.exec(text ?? '')
  if (match === null) {
    return undefined
  }

  const [, version, traceId = '', spanId = '', flags = '', extraFields] = match

  // Version ff is forbidden. Versions after 00 may add fields at the end.
  const isValidVersion = version === '00' ? extraFields === undefined : version !== 'ff'
  const hasValidIds = !ALL_ZEROS.test(traceId) && !ALL_ZEROS.test(spanId)
  if (!isValidVersion || !hasValidIds) {
    return undefined
  }

  const sampled = (Number.parseInt(flags, 16) & SAMPLED_FLAG) !== 0
  return { traceId, spanId, sampled }
}

export function formatTraceparent({ traceId, spanId, sampled }: TraceContext): string {
  return `00-${traceId}-${spanId}-${sampled ? '01' : '00'}`
}

export const newTraceId = (random: (length: number) => Uint8Array) => toHex(random(16))
export const newSpanId = (random: (length: number) => Uint8Array) => toHex(random(8))
