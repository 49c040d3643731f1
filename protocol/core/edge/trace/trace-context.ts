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

const FORM = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/

/**
 * Returns undefined if the header is invalid. Later versions may add fields at the end; version 00
 * may not.
 */
export function parseTraceparent(text: string | null | undefined): TraceContext | undefined {
  const [, version, traceId, spanId, flags, more] = FORM.exec(text ?? '') ?? []
  if (
    version === undefined ||
    traceId === undefined ||
    spanId === undefined ||
    flags === undefined
  ) {
    return undefined
  }

  if (version === 'ff' || (version === '00' && more !== undefined)) {
    return undefined
  }

  if (/^0+$/.test(traceId) || /^0+$/.test(spanId)) {
    return undefined
  }

  return { traceId, spanId, sampled: (Number.parseInt(flags, 16) & 1) === 1 }
}

export function formatTraceparent({ traceId, spanId, sampled }: TraceContext): string {
  return `00-${traceId}-${spanId}-${sampled ? '01' : '00'}`
}

export const newTraceId = (random: (length: number) => Uint8Array) => toHex(random(16))
export const newSpanId = (random: (length: number) => Uint8Array) => toHex(random(8))
