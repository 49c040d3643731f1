// The ICE servers of a client. They come from the edge, unless the application has its own. TURN
// credentials are requested when a new connection needs them, so an idle client requests none.
//
// The servers are needed for links, and for audio and video *calls*. Links use TURN only if its
// price is within the limit that the edge has set.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { NEVER } from '../../../protocol/core/base/units.ts'
import {
  DEFAULT_PATH_INFO,
  type IceServer,
  type PathInfo,
  parseIceServers,
} from '../../../protocol/core/edge/bootstrap.ts'
import { parseEdgeError } from '../../../protocol/core/edge/error-response.ts'
import {
  TURN_AWAITED_MS,
  TURN_RENEW_FRACTION,
  TURN_REPLACE_FRACTION,
  TURN_RETRY_MAX_MS,
  TURN_RETRY_MS,
} from '../../../protocol/core/edge/turn.ts'
import { leaseClockMs } from '../base/clock.ts'
import { loadCode, withDownloadTimeout } from '../base/lazy-code.ts'
import type { TurnStatus } from '../base/status-report.ts'
import type { Edges } from '../edge/edges.ts'

const TURN_REQUEST_TIMEOUT_MS = 10_000

const loadEdgeFetch = () => loadCode(() => import('../edge/edge-fetch.ts'))

interface IceSource {
  readonly edges: Edges
  /** The application's servers. They replace those of the edge. */
  readonly iceServers: readonly IceServer[] | undefined
}

/** Credentials also expire while the device sleeps, so their times are on the lease clock. */
interface Credentials {
  readonly servers: readonly IceServer[]
  /** The edge's unchecked list of the servers among which two peers can choose. */
  readonly turnServers: unknown
  readonly grantedAtMs: number
  readonly lifetimeMs: number
}

/** Throws if the application's value is not a list of ICE servers. */
export function checkedIceServers(servers: unknown): readonly IceServer[] {
  const parsed = parseIceServers(servers)
  if (parsed === undefined) {
    throw new TypeError(
      'createClient: iceServers must be a list of { urls, username?, credential? }',
    )
  }

  return parsed
}

export class IceServers {
  readonly edges: Edges

  readonly #ownServers: readonly IceServer[] | undefined
  #credentials: Credentials | undefined
  #request: Promise<void> | undefined
  /** The earliest time for the next request. */
  #requestAtMs = 0
  #hasFailed = false
  #successes = 0
  #failures = 0

  constructor({ edges, iceServers }: IceSource) {
    this.edges = edges
    this.#ownServers = iceServers
  }

  /** The application's servers, or else the edge's with TURN, or else only its STUN servers. */
  get forCalls(): RTCIceServer[] {
    return (this.#ownServers ?? this.credentials?.servers ?? this.stun) as RTCIceServer[]
  }

  get forLinks(): RTCIceServer[] {
    return this.#hasEdgeTurn && !this.hasTurnForLinks ? this.stun : this.forCalls
  }

  /** The edge's STUN servers. */
  get stun(): RTCIceServer[] {
    return (this.edges.current.info?.iceServers ?? []) as RTCIceServer[]
  }

  get hasTurnForLinks(): boolean {
    const { turnCents, centsMax } = this.prices
    const ownUrls = this.#ownServers?.flatMap(({ urls }) => urls)

    return (
      ownUrls?.some((url) => url.startsWith('turn')) ?? (this.#hasEdgeTurn && turnCents <= centsMax)
    )
  }

  get prices(): PathInfo {
    return (this.#ownServers ? undefined : this.edges.current.info?.paths) ?? DEFAULT_PATH_INFO
  }

  /** Undefined unless they are valid. */
  get credentials(): Credentials | undefined {
    return this.#timeUntil(1) === undefined ? undefined : this.#credentials
  }

  /**
   * How long a connection through TURN should be used from now on. If the credentials could not be
   * renewed in time, a replacement would have the same ones, so it is used for as long as it works.
   */
  get usableForMs(): number {
    return this.#timeUntil(TURN_REPLACE_FRACTION) ?? NEVER
  }

  /** Undefined if this client never requests credentials. */
  get status(): TurnStatus | undefined {
    if (!this.#hasEdgeTurn) {
      return undefined
    }

    const withoutRequest = this.#hasFailed ? 'failed' : 'idle'
    const withoutCredentials = this.#request ? 'requesting' : withoutRequest

    return {
      state: this.credentials ? 'valid' : withoutCredentials,
      expiresInMs: this.#timeUntil(1),
      successes: this.#successes,
      failures: this.#failures,
    }
  }

  /**
   * Resolves when the servers for the next connection are known. The wait has a timeout, because a
   * connection may succeed without them.
   */
  ready(purpose: 'link' | 'call'): Promise<void> {
    const getReady = async () => {
      await this.requestEdgeInfo()

      const needsTurn = this.#hasEdgeTurn && (purpose === 'call' || this.hasTurnForLinks)
      if (needsTurn && this.#requestAtMs <= leaseClockMs()) {
        this.#request ??= this.#requestCredentials()
        await this.#request
      }
    }

    return withDeadline(getReady(), TURN_AWAITED_MS, () => {})
  }

  /**
   * Gets the edge's STUN servers ahead of time, and the code for its TURN credentials, because the
   * site may be unreachable by the time that a peer appears.
   */
  async prepare(): Promise<void> {
    await this.requestEdgeInfo()

    if (this.#hasEdgeTurn) {
      loadEdgeFetch().catch(this.edges.client.failures.reporter('preparing for TURN'))
    }
  }

  /** Resolves when the edge has named its ICE servers, or has failed to. */
  async requestEdgeInfo(): Promise<void> {
    const edge = this.edges.current
    if (this.#ownServers === undefined && edge.info === undefined) {
      await edge.fetchInfo().catch(() => {}) // `edge.infoError` has the error.
    }
  }

  get #hasEdgeTurn(): boolean {
    return this.#ownServers === undefined && this.edges.current.info?.turn === true
  }

  /** Returns undefined once this fraction of the credentials' lifetime has passed. */
  #timeUntil(fraction: number): number | undefined {
    const { grantedAtMs = 0, lifetimeMs = 0 } = this.#credentials ?? {}
    const remainingMs = grantedAtMs + fraction * lifetimeMs - leaseClockMs()

    return remainingMs > 0 ? remainingMs : undefined
  }

  async #requestCredentials(): Promise<void> {
    let waitMs = TURN_RETRY_MS

    try {
      const { fetchFromEdge } = await withDownloadTimeout(loadEdgeFetch())
      const signal = AbortSignal.timeout(TURN_REQUEST_TIMEOUT_MS)
      const request = { withPass: true, isBackground: true, cache: 'no-store', signal } as const
      const response = await fetchFromEdge(this.edges.current, 'v1/turn', request)
      const body = (await response.json()) as Record<string, unknown> | null

      const servers = parseIceServers(body?.iceServers)
      const lifetimeMs = body?.lifetimeMs ?? NEVER // Credentials without one do not expire.

      if (!response.ok || !servers || typeof lifetimeMs !== 'number' || lifetimeMs <= 0) {
        waitMs = Math.min(Math.max(waitMs, parseEdgeError(body).retryAfterMs), TURN_RETRY_MAX_MS)
        throw new Error(`the edge's answer (status ${response.status}) has no credentials`)
      }

      const { turnServers } = body ?? {}
      this.#credentials = { servers, turnServers, grantedAtMs: leaseClockMs(), lifetimeMs }
      this.#hasFailed = false
      this.#successes++
      waitMs = TURN_RENEW_FRACTION * lifetimeMs
    } catch (error) {
      this.edges.client.failures.reporter('requesting TURN credentials')(error)
      this.#hasFailed = true
      this.#failures++
    }

    this.#request = undefined
    this.#requestAtMs = leaseClockMs() + waitMs
  }
}
