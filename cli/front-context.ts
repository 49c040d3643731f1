// What the parts of the server in front of workerd (front-server.ts) share: its limits, its
// memory pool, and the means to log a problem and to drop a client.

import type { Duplex } from 'node:stream'
import type { MemoryPool } from './memory-pool.ts'
import type { ThrottledLog } from './throttled-log.ts'

/**
 * A join needs up to 16 KiB for its pass, its token and its first frame. The rest is for cookies.
 */
export const HEADER_BYTES_MAX = 32 * 1_024

export const DEFAULT_LIMITS = {
  connectionsMax: 65_536,
  /** Connections that are not WebSockets. The edge cannot limit these, as it does not see them. */
  httpConnectionsMax: 4_096,
  /** Without this limit, tiny headers would take many times their size in memory. */
  headersMax: 199,
  /** Unanswered requests on one connection. Browsers and proxies send only one at a time. */
  pipelinedMax: 8,
  /** How long a client may take to read its last bytes, or to finish a body that was refused. */
  lingerMs: 5_000,
  /** How long a response may wait for the client to read more of it. */
  unreadMs: 60_000,
}

export type FrontServerLimits = Readonly<typeof DEFAULT_LIMITS>

export interface FrontContext {
  readonly workerdPort: number
  readonly limits: FrontServerLimits
  readonly pool: MemoryPool
  readonly log: ThrottledLog
  /** Logs the message, and destroys the client's connection. */
  drop(client: Duplex, message: string, error?: unknown): void
}

/** These errors only mean that the other side has left. */
const DISCONNECT_CODES = ['ECONNRESET', 'EPIPE', 'ERR_STREAM_PREMATURE_CLOSE']

export function logUnlessDisconnect(
  { log }: FrontContext,
  message: string,
  error: NodeJS.ErrnoException | null | undefined,
): void {
  if (error && !DISCONNECT_CODES.includes(error.code ?? '')) {
    log.warn(message, error)
  }
}

/**
 * Node parses some invalid requests and responses, but throws if we then try to send them on. That
 * must cost only the connection that caused it.
 */
export function dropOnThrow(context: FrontContext, client: Duplex, forward: () => void): void {
  try {
    forward()
  } catch (error) {
    context.drop(client, 'could not pass on a request or its answer', error)
  }
}
