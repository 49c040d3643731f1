// The ICE servers of a client's direct connections. The client requests TURN credentials from the
// edge when it makes its first connection, and renews them as long as any connection exists. It
// does not request them if the edge has no TURN, or if the application has its own servers.

import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import {
  DEFAULT_PATH_INFO,
  type IceServer,
  type PathInfo,
  parseIceServers,
  parseTurnServers,
  type TurnServer,
} from '../../../protocol/core/edge/bootstrap.ts'
import {
  TURN_AWAITED_MS,
  TURN_RENEW_AT,
  TURN_RENEW_SPREAD,
} from '../../../protocol/core/edge/turn/limits.ts'
import { type Alarm, leaseClockMs } from '../base/clock.ts'
import { setLeaseAlarm } from '../base/lease-alarm.ts'
import { watchNetwork } from '../base/page-events.ts'
import type { TurnStatus } from '../base/types.ts'
import { fetchFromEdge } from '../edge/edge-fetch.ts'
import { edgeErrorOf } from '../edge/edge-info.ts'
import type { Edges } from '../edge/edges.ts'

const TURN_ANSWER_MS = 10_000
/** Initial and maximum backoff after a failed request for credentials. */
const TURN_FAILED_RETRY_MS = 2_000
const TURN_FAILED_RETRY_MAX_MS = 120_000

export interface IceSource {
  readonly edges: Edges
  /** The application's servers. They replace those of the edge. */
  readonly custom: readonly IceServer[] | undefined
}

interface Credentials {
  readonly servers: readonly IceServer[]
  readonly turnServers: readonly TurnServer[]
  readonly untilMs: number
}

/** Throws if the application's value is not a list of ICE servers. */
export function checkedIceServers(servers: unknown): readonly IceServer[] {
  const parsed = parseIceServers(servers)
  if (parsed === undefined) {
    throw new TypeError('connect: iceServers must be a list of { urls, username?, credential? }')
  }

  return parsed
}

export class IceServers {
  readonly #source: IceSource
  readonly #connections = new Set<() => void>()
  #credentials: Credentials | undefined
  /** When to request new credentials. */
  #requestAtMs = 0
  #pending: Promise<void> | undefined
  #alarm: Alarm | undefined
  #stopWatching: (() => void) | undefined
  #successes = 0
  #failures = 0
  /** Number of failures since the last success. */
  #failedInARow = 0

  constructor(source: IceSource) {
    this.#source = source
  }

  /** The servers that are known now. */
  get now(): readonly IceServer[] {
    const { custom, edges } = this.#source
    return (
      custom ??
      (this.#isValid ? this.#credentials?.servers : undefined) ??
      edges.current.info?.iceServers ??
      []
    )
  }

  /**
   * Returns the ICE servers for a link. TURN servers are left out if their price exceeds the edge's
   * limit. If the peers have chosen a TURN server, no other one is included.
   */
  forLinks(turnHost?: string): readonly IceServer[] {
    const stun = this.#source.edges.current.info?.iceServers ?? []
    if (this.#usesEdgeTurn && !this.hasTurnForLinks) {
      return stun
    }

    const chosen = this.turnServers.find(({ host }) => host === turnHost)
    return chosen === undefined ? this.now : [...stun, chosen.server]
  }

  get isCustom(): boolean {
    return this.#source.custom !== undefined
  }

  get hasTurnForLinks(): boolean {
    return this.#usesEdgeTurn && this.prices.turnCents <= this.prices.centsMax
  }

  get hasOnlyStunForLinks(): boolean {
    const urls = this.forLinks().flatMap((server) => server.urls)
    return !this.hasTurnForLinks && urls.every((url) => url.startsWith('stun:'))
  }

  get prices(): PathInfo {
    return (this.isCustom ? undefined : this.#source.edges.current.info?.paths) ?? DEFAULT_PATH_INFO
  }

  /** The TURN servers that two peers can choose from. */
  get turnServers(): readonly TurnServer[] {
    return (this.#isValid ? this.#credentials?.turnServers : undefined) ?? []
  }

  /** Undefined if this client never requests credentials. */
  get status(): TurnStatus | undefined {
    if (!this.#usesEdgeTurn) {
      return undefined
    }

    const failed = this.#failedInARow > 0 ? 'failed' : 'idle'
    return {
      state: this.#isValid ? 'valid' : this.#pending === undefined ? failed : 'requesting',
      expiresInMs: this.#isValid
        ? Math.max(0, (this.#credentials?.untilMs ?? 0) - leaseClockMs())
        : undefined,
      successes: this.#successes,
      failures: this.#failures,
    }
  }

  /**
   * Resolves when the servers for the next connection are known, or returns undefined if they
   * already are. The wait has a timeout, because a connection may succeed without TURN.
   */
  ready(purpose: 'link' | 'call' = 'call'): Promise<void> | undefined {
    const { custom, edges } = this.#source
    if (custom !== undefined) {
      return undefined
    }

    if (edges.current.info === undefined) {
      return this.#withTimeout(
        this.requestEdgeInfo().then(() => edges.current.info && this.ready(purpose)),
      )
    }

    if (!(purpose === 'link' ? this.hasTurnForLinks : this.#usesEdgeTurn)) {
      return undefined
    }

    if (leaseClockMs() >= this.#requestAtMs) {
      this.#request()
    }

    return this.#isValid || this.#pending === undefined
      ? undefined
      : this.#withTimeout(this.#pending)
  }

  /** Resolves when the edge has named its ICE servers, or has failed to. */
  async requestEdgeInfo(): Promise<void> {
    const { custom, edges } = this.#source

    // If the request fails, `edge.problem` records the error.
    if (custom === undefined) {
      await edges.current.fetchInfo().catch(() => {})
    }
  }

  #withTimeout(answer: Promise<void>): Promise<void> {
    return withDeadline(answer, TURN_AWAITED_MS, () => {})
  }

  /**
   * Keeps the TURN credentials valid, and calls `renewed` after each renewal. Returns a function
   * that unsubscribes.
   */
  follow(renewed: () => void): () => void {
    this.#connections.add(renewed)
    this.#stopWatching ??= watchNetwork(() => this.#networkChanged())
    this.#schedule()

    return () => {
      this.#connections.delete(renewed)

      if (this.#connections.size > 0) {
        return
      }

      this.#alarm?.cancel()
      this.#alarm = undefined
      this.#stopWatching?.()
      this.#stopWatching = undefined
    }
  }

  get #usesEdgeTurn(): boolean {
    return this.#source.custom === undefined && this.#source.edges.current.info?.turn === true
  }

  get #isValid(): boolean {
    return this.#credentials !== undefined && leaseClockMs() < this.#credentials.untilMs
  }

  #networkChanged(): void {
    if (this.#failedInARow === 0) {
      return
    }

    this.#failedInARow = 1
    this.#requestAtMs = 0
    this.#schedule()
  }

  /** Schedules the next renewal. Credentials that were never needed are not renewed. */
  #schedule(): void {
    this.#alarm?.cancel()
    this.#alarm = undefined

    if (this.#connections.size === 0 || this.#pending !== undefined) {
      return
    }

    if (
      (this.#credentials === undefined && this.#failedInARow === 0) ||
      this.#requestAtMs === Number.POSITIVE_INFINITY
    ) {
      return
    }

    this.#alarm = setLeaseAlarm(this.#requestAtMs, () => {
      this.#alarm = undefined
      this.#request()
    })
  }

  #request(): void {
    if (this.#pending !== undefined || !this.#usesEdgeTurn) {
      return
    }

    this.#pending = this.#fetch().then((after) => {
      this.#pending = undefined
      this.#schedule()

      if (after === 'renewed') {
        for (const renewed of [...this.#connections]) {
          renewed()
        }
      }
    })
  }

  async #fetch(): Promise<'renewed' | 'failed'> {
    let retryAfterMs = 0
    try {
      const signal = AbortSignal.timeout(TURN_ANSWER_MS)
      const request = { withPass: true, isBackground: true, cache: 'no-store', signal } as const
      const response = await fetchFromEdge(this.#source.edges.current, 'v1/turn', request)
      const body = (await response.json()) as Record<string, unknown> | null
      if (response.ok && this.#store(body)) {
        return 'renewed'
      }

      retryAfterMs = Math.min(edgeErrorOf(body).retryAfterMs, TURN_FAILED_RETRY_MAX_MS)
    } catch (error) {
      this.#source.edges.client.failures.reporter('requesting TURN credentials')(error)
    }

    this.#failures++
    const delayMs = backoffMs(
      this.#failedInARow++,
      TURN_FAILED_RETRY_MS,
      TURN_FAILED_RETRY_MAX_MS,
      Math.random,
    )

    this.#requestAtMs = leaseClockMs() + Math.max(retryAfterMs, delayMs)
    return 'failed'
  }

  /**
   * Stores credentials. Their expiry is computed from their lifetime rather than from a timestamp,
   * because our clock may differ from the edge's.
   */
  #store(body: Record<string, unknown> | null): boolean {
    const servers = parseIceServers(body?.iceServers)
    const lifetimeMs = body?.lifetimeMs ?? Number.POSITIVE_INFINITY
    if (servers === undefined || typeof lifetimeMs !== 'number' || !(lifetimeMs > 0)) {
      return false
    }

    const share = TURN_RENEW_AT + (Math.random() * 2 - 1) * TURN_RENEW_SPREAD
    this.#credentials = {
      servers,
      turnServers: parseTurnServers(body?.turnServers),
      untilMs: leaseClockMs() + lifetimeMs,
    }

    this.#requestAtMs = leaseClockMs() + lifetimeMs * share
    this.#successes++
    this.#failedInARow = 0

    return true
  }
}
