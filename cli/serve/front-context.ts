// What the parts of the server in front of workerd (front-server.ts) share: its limits, its
// memory pool, and the means to log a problem and to drop a client.

import type { Duplex } from 'node:stream'

/**
 * A join needs up to 16 KiB for its pass, its token and its first frame. The rest is for cookies.
 */
export const HEADER_BYTES_MAX = 32 * 1_024

export const DEFAULT_LIMITS = {
  connectionsMax: 65_536,
  /** The edge limits an address only in each object, and cannot see its total. */
  socketsPerAddressMax: Number.POSITIVE_INFINITY,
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

// ---- the memory pool ----------------------------------------------------------------------------

// Bounds the memory that clients of `waypost serve` can occupy with what they send. Their
// unfinished WebSocket messages and the bodies of their unanswered requests share one pool of a
// fixed size. When it is full, holders are evicted until the rest fits.

/** Twice the largest message that workerd accepts. */
export const POOL_BYTES = 64 * 2 ** 20
/** Each chunk is charged this much extra, so that sending single bytes gains nothing. */
const CHUNK_OVERHEAD_BYTES = 512

/** The IPv4 address or IPv6 range that a request comes from. */
export type AddressGroup = bigint | 'unknown'

/** A WebSocket or a request. */
export interface Holder {
  readonly address: AddressGroup
  /** Must free the memory. The pool has already released it. */
  evict(): void
}

export class MemoryPool {
  /** What each holder has, and when the oldest of those bytes arrived. */
  readonly #holdings = new Map<Holder, { bytes: number; readonly sinceMs: number }>()
  #totalBytes = 0

  /** Counts one chunk against the pool. That may evict any holder, including this one. */
  charge(holder: Holder, chunkBytes: number): void {
    const bytes = chunkBytes + CHUNK_OVERHEAD_BYTES
    const holding = this.#holdings.get(holder) ?? { bytes: 0, sinceMs: performance.now() }
    holding.bytes += bytes
    this.#holdings.set(holder, holding)
    this.#totalBytes += bytes

    while (this.#totalBytes > POOL_BYTES) {
      const evicted = this.#chooseOneToEvict() ?? holder
      this.release(evicted)
      evicted.evict()
    }
  }

  release(holder: Holder): void {
    this.#totalBytes -= this.#holdings.get(holder)?.bytes ?? 0
    this.#holdings.delete(holder)
  }

  /**
   * Returns the holder with the largest product of bytes and waiting time. If only time counted, an
   * attacker's large messages could push out a slow user's small one. If only size counted, many
   * small messages that never end could keep out every larger one.
   *
   * Many small and recent holders would still push out a slow user's upload. So an address that has
   * most of the pool displaces only itself.
   */
  #chooseOneToEvict(): Holder | undefined {
    const dominant = this.#findDominantAddress()
    const nowMs = performance.now()
    let costliest: Holder | undefined
    let highestCost = 0

    for (const [holder, { bytes, sinceMs }] of this.#holdings) {
      // The extra millisecond gives a cost to bytes that have only just arrived.
      const heldMs = nowMs - sinceMs + 1
      const cost = bytes * heldMs
      const isCandidate = dominant === undefined || holder.address === dominant
      if (isCandidate && cost > highestCost) {
        costliest = holder
        highestCost = cost
      }
    }

    return costliest
  }

  /** Returns the address that holds more than half of the bytes, if there is one. */
  #findDominantAddress(): AddressGroup | undefined {
    const bytesByAddress = new Map<AddressGroup, number>()

    for (const [{ address }, { bytes }] of this.#holdings) {
      const sum = (bytesByAddress.get(address) ?? 0) + bytes
      if (sum > this.#totalBytes / 2) {
        return address
      }

      bytesByAddress.set(address, sum)
    }

    return undefined
  }
}

// ---- the log ------------------------------------------------------------------------------------

const QUIET_MS = 60_000

/** A log for events that strangers can cause as often as they like. */
export class ThrottledLog {
  /** How often each recently logged message has been held back since. */
  readonly #repeats = new Map<string, number>()

  /**
   * Logs the message at once, and then its number of repeats once a minute. Anything that varies
   * belongs in `error`.
   */
  warn(message: string, error?: unknown): void {
    const repeats = this.#repeats.get(message)
    if (repeats === undefined) {
      this.#write(message, { error: error === undefined ? undefined : String(error) })
    } else {
      this.#repeats.set(message, repeats + 1)
    }
  }

  #write(message: string, details: object): void {
    console.warn(JSON.stringify({ level: 'warn', message, ...details }))
    this.#repeats.set(message, 0)

    const endQuietTime = () => {
      const repeats = this.#repeats.get(message)
      this.#repeats.delete(message)

      if (repeats) {
        this.#write(message, { repeats })
      }
    }

    setTimeout(endQuietTime, QUIET_MS).unref()
  }
}
