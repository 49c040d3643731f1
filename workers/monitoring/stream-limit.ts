// Limits the event streams that one address can have open, with the same setting as its sockets.

import { STREAM_LIFETIME_MS } from '../../protocol/monitoring/limits.ts'
import type { EdgeContext } from '../core/feature.ts'
import { addressToLimit } from '../core/middleware/client-address.ts'
import { takeSocketToken } from '../core/middleware/rate-limit.ts'

interface OpenStream {
  readonly address: string
  readonly endAtMs: number
}

/**
 * The open streams of this isolate, oldest first. Entries expire, because the platform may drop a
 * request without cancelling its stream.
 */
const streams = new Set<OpenStream>()

export type StreamAdmission =
  /** Call `release` when the stream ends, fails or is cancelled. */
  | { readonly kind: 'admitted'; release(): void }
  | { readonly kind: 'refused'; readonly retryAfterMs: number }

/** Counts a new stream, unless its address is over the limit. */
export function admitStream(c: EdgeContext): StreamAdmission {
  const address = addressToLimit(c.req.raw, c.env)
  const max = c.get('settings').SOCKETS_PER_ADDRESS_MAX
  if (address === undefined || max === 0) {
    return { kind: 'admitted', release() {} }
  }

  const nowMs = Date.now()
  deleteEndedStreams(nowMs)

  const openCount = [...streams].filter((stream) => stream.address === address).length
  const retryAfterMs =
    openCount >= max ? STREAM_LIFETIME_MS : takeSocketToken(c.env, address, nowMs)
  if (retryAfterMs > 0) {
    return { kind: 'refused', retryAfterMs }
  }

  const stream = { address, endAtMs: nowMs + STREAM_LIFETIME_MS }
  streams.add(stream)
  return { kind: 'admitted', release: () => streams.delete(stream) }
}

function deleteEndedStreams(nowMs: number): void {
  for (const stream of streams) {
    if (stream.endAtMs <= nowMs) {
      streams.delete(stream)
    }
  }
}
