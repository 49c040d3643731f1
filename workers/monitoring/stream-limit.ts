// Counts event streams as sockets of their address. No Durable Object holds a stream, so each isolate counts its open ones.

import { WATCH_FOR_MS } from '../../protocol/monitoring/limits.ts'
import type { EdgeContext } from '../core/feature.ts'
import { limitedAddress } from '../core/middleware/client-address.ts'
import { connectionWaitMs } from '../core/middleware/rate-limit.ts'

interface OpenStream {
  readonly address: string
  readonly endAtMs: number
}

/** The oldest first. Entries expire, because the platform may drop a request without cancelling its stream. */
const streams = new Set<OpenStream>()
const countByAddress = new Map<string, number>()

/** Counts a new stream until it is released or its time ends. Returns a time to wait if the address has too many. */
export function countStream(c: EdgeContext): { release(): void } | { readonly retryAfterMs: number } {
  const address = limitedAddress(c.req.raw, c.env)
  const most = c.get('settings').SOCKETS_PER_ADDRESS_MAX
  if (address === undefined || most === 0) return { release() {} }
  const nowMs = Date.now()
  for (const stream of streams) {
    if (stream.endAtMs > nowMs) break
    release(stream)
  }
  const count = countByAddress.get(address) ?? 0
  const retryAfterMs = count >= most ? WATCH_FOR_MS : connectionWaitMs(c.env, address, nowMs)
  if (retryAfterMs > 0) return { retryAfterMs }
  const stream = { address, endAtMs: nowMs + WATCH_FOR_MS }
  streams.add(stream)
  countByAddress.set(address, count + 1)
  return { release: () => release(stream) }
}

function release(stream: OpenStream): void {
  if (!streams.delete(stream)) return
  const left = (countByAddress.get(stream.address) ?? 1) - 1
  if (left === 0) countByAddress.delete(stream.address)
  else countByAddress.set(stream.address, left)
}
