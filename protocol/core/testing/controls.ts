// The interface between `waypost/test` in Node (cli/test-edge.ts) and the simulated platform in
// workerd (workers/core/testing).

import type { Meters, Usage } from './ledger.ts'

export type Vars = Readonly<Record<string, string | number>>

/**
 * Tunes the production-like mode, in which a test edge imitates Cloudflare's isolates, latency and
 * limits.
 */
export interface CloudOptions {
  /** How many isolates share the Worker's requests, each with its own module state. Default: 3. */
  readonly isolates?: number
  /** Number of requests after which an isolate is replaced. Default: 20. */
  readonly requestsPerIsolate?: number
  /**
   * If true, an object gets a new isolate each time that it wakes. That is the worst that Cloudflare
   * may do, and shows what it costs to lose all module state. Default: false, so that all objects
   * share one isolate until the next deploy.
   */
  readonly isolatePerWake?: boolean
  /** The simulated round-trip time of each call to an object, in milliseconds. Default: 20. */
  readonly latencyMs?: number
  /** Approximate number of random idle objects to evict per second, at most 10. Default: 0. */
  readonly evictionsPerSecond?: number
  /** Seeds the choice of isolates and of evicted objects. Default: 1. */
  readonly seed?: number
  /**
   * With 'free', operations fail with Cloudflare's errors once a daily limit is used up. Default:
   * 'free'.
   */
  readonly plan?: 'free' | 'paid'
}

export interface PlatformOptions extends Required<CloudOptions> {
  /** The class of each Durable Object binding. */
  readonly classes: Readonly<Record<string, string>>
}

/** A request that the Worker has handled, as returned by `edge.requests()`. */
export interface RequestRecord {
  readonly method: string
  readonly path: string
  readonly status: number
  /**
   * The longest chain of sequential or nested object calls that finished before the response was
   * sent.
   */
  readonly chain: readonly string[]
  /**
   * All object calls that the request has caused so far, including parallel and background calls.
   */
  readonly calls: readonly string[]
}

/** The methods with which a test controls an edge's clock, objects, deploys and meters. */
export interface Controls {
  /**
   * Moves the edge's clock forward, and runs the alarms and timers that become due. Connected
   * clients count as having sent their pings, unless `assumePings` is false. The clients' clocks do
   * not move, so the edge treats whatever they sign afterwards as outdated. Start a new edge for
   * the next test.
   *
   * @example
   * await edge.advance(8 * 86_400_000) // Eight days pass, so that waiting mail expires.
   */
  advance(ms: number, options?: { readonly assumePings?: boolean }): Promise<void>
  /**
   * Returns what Cloudflare would bill since the start or the last `resetMeters()`. Waits for
   * object calls that are in progress.
   *
   * @example
   * const { workerRequests, rowsWritten } = await edge.meters()
   */
  meters(): Promise<Meters>
  /**
   * Sets the meters to zero and clears `requests()`.
   *
   * @example
   * await edge.resetMeters()
   * await waypost.room('lobby').ready
   * const costOfJoining = await edge.meters()
   */
  resetMeters(): Promise<void>
  /**
   * Returns the last 1,000 requests to the Worker, with the object calls of each.
   *
   * @example
   * for (const { method, path, status } of await edge.requests()) console.log(method, path, status)
   */
  requests(): Promise<readonly RequestRecord[]>
  /**
   * Returns the most deeply nested object call since the start, as the list of the invocations that
   * led to it. As on Cloudflare, a call fails if that list has more than 16 entries.
   *
   * @example
   * console.log((await edge.deepestCall()).join(' > '))
   */
  deepestCall(): Promise<readonly string[]>
  /**
   * Hibernates all idle objects, or those of one class, and returns how many were running. They
   * lose their memory and keep their sockets. As on Cloudflare, an object with a pending timer or
   * call is not idle.
   *
   * @example
   * await edge.evict('SignalingRoom')
   */
  evict(className?: string): Promise<number>
  /**
   * Discards the Worker's isolates, so that the next requests start with fresh module state.
   *
   * @example
   * await edge.replaceIsolates()
   */
  replaceIsolates(): Promise<void>
  /**
   * Simulates a deploy with changed settings, where `null` removes a setting. The Worker changes
   * immediately, idle objects hibernate and keep their sockets, and busy objects are reset. With
   * `deferred`, a busy object instead keeps the old settings until it is idle, for up to five
   * minutes. This simulates `wrangler secret put`.
   *
   * @example
   * await edge.deploy({ vars: { ROOM_PEERS_MAX: 2 } })
   */
  deploy(changes?: {
    readonly vars?: Readonly<Record<string, string | number | null>>
    readonly deferred?: boolean
  }): Promise<void>
  /**
   * Replaces the plan's daily limits. `setLimits({ rowsWritten: 0 })` makes every write fail, and
   * `setLimits({})` removes all limits.
   *
   * @example
   * await edge.setLimits({ rowsWritten: 0 })
   */
  setLimits(limits: Partial<Usage>): Promise<void>
}

/** The calls that `waypost/test` makes automatically. */
export interface Housekeeping {
  /**
   * Runs the platform's background work: alarms, hibernation and random eviction. Returns the
   * number of random evictions.
   */
  tick(): Promise<number>
  /**
   * Reports a short text message from a client. Objects never see the pings that the runtime
   * answers, so this call is needed to count them.
   */
  countPing(socketId: string, text: string): Promise<void>
}

export const TICK_MS = 100
export const CONTROL_PATH = '/cdn-cgi/waypost-test'
/** The response to an upgrade carries the `socketId` for `countPing` in this header. */
export const SOCKET_HEADER = 'waypost-test-socket'
