// The ICE servers of a client's direct connections. They come from the edge, unless the application
// has its own. A state machine, `TurnRenewal`, decides when to request TURN credentials.
//
// The servers are needed for *links*, which carry messages between peers, and for audio and video
// *calls*. Links use TURN only if its price is within the limit that the edge has set.

import { withDeadline } from '../../../protocol/core/base/promises.ts'
import {
  DEFAULT_PATH_INFO,
  type IceServer,
  type PathInfo,
  parseIceServers,
  parseTurnServers,
  type TurnServer,
} from '../../../protocol/core/edge/bootstrap.ts'
import { parseEdgeError } from '../../../protocol/core/edge/error-response.ts'
import { TURN_AWAITED_MS } from '../../../protocol/core/edge/turn/limits.ts'
import {
  type RenewalEffect,
  type RenewalInput,
  TurnRenewal,
} from '../../../protocol/core/edge/turn/renewal.ts'
import { leaseClockMs } from '../base/clock.ts'
import { setLeaseAlarm } from '../base/lease-alarm.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchNetwork } from '../base/page-events.ts'
import type { TurnStatus } from '../base/status-report.ts'
import { fetchFromEdge } from '../edge/edge-fetch.ts'
import type { EdgeInfo } from '../edge/edge-info.ts'
import type { Edges } from '../edge/edges.ts'

const TURN_REQUEST_TIMEOUT_MS = 10_000

export interface IceSource {
  readonly edges: Edges
  /** The application's servers. They replace those of the edge. */
  readonly iceServers: readonly IceServer[] | undefined
}

type Prices = Pick<PathInfo, 'turnCents' | 'centsMax'>

interface Credentials {
  /** All ICE servers in the edge's answer. */
  readonly servers: readonly IceServer[]
  /** The operator's own TURN servers, if any, among which two peers can choose. */
  readonly turnServers: readonly TurnServer[]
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
  /** One for each connection that needs valid credentials. */
  readonly #renewalHandlers = new Set<() => void>()
  readonly #renewal = new TurnRenewal({
    hasTurn: () => this.#hasEdgeTurn,
    random: () => Math.random(),
  })
  readonly #runner = new MachineRunner<RenewalInput, RenewalEffect>(
    this.#renewal,
    // The machine's only effect is to request credentials.
    () => {
      this.#pendingRequest = this.#renewCredentials()
    },
    // Credentials also expire while the device sleeps, so we need a clock that keeps running then.
    { nowMs: leaseClockMs, setAlarm: setLeaseAlarm },
  )
  #credentials: Credentials | undefined
  #pendingRequest: Promise<void> | undefined
  #stopWatching: (() => void) | undefined
  #successes = 0
  #failures = 0

  constructor(source: IceSource) {
    this.#source = source
  }

  /**
   * The best servers that we have now: the application's own, or else the edge's with valid TURN
   * credentials, or else only the edge's STUN servers.
   */
  get current(): readonly IceServer[] {
    const { iceServers: ownServers } = this.#source
    return ownServers ?? this.#validCredentials?.servers ?? this.#edgeInfo?.iceServers ?? []
  }

  /**
   * Returns the ICE servers for a link. TURN servers are left out if their price exceeds the edge's
   * limit. If the peers have chosen a TURN server, no other one is included.
   */
  forLinks(turnHost?: string): readonly IceServer[] {
    const stun = this.#edgeInfo?.iceServers ?? []
    if (this.#hasEdgeTurn && !this.#linksMayUseEdgeTurn) {
      return stun
    }

    const chosen = this.turnServers.find(({ host }) => host === turnHost)
    return chosen === undefined ? this.current : [...stun, chosen.server]
  }

  /** True if links can fall back on TURN. We assume that the application's servers include it. */
  get hasTurnForLinks(): boolean {
    return this.#hasOwnServers || this.#linksMayUseEdgeTurn
  }

  /** True if gathering candidates for a link cannot allocate a port on any TURN server. */
  get hasOnlyStunForLinks(): boolean {
    // The edge's TURN servers are missing from this list until we have credentials for them.
    const urls = this.forLinks().flatMap((server) => server.urls)
    return !this.#linksMayUseEdgeTurn && urls.every((url) => url.startsWith('stun:'))
  }

  /** The price of TURN, and the most that a link may pay for a route. Both are in cents per GB. */
  get prices(): Prices {
    const edgePrices = this.#hasOwnServers ? undefined : this.#edgeInfo?.paths
    return edgePrices ?? DEFAULT_PATH_INFO
  }

  /** The TURN servers that two peers can choose from. */
  get turnServers(): readonly TurnServer[] {
    return this.#validCredentials?.turnServers ?? []
  }

  /** Undefined if this client never requests credentials. */
  get status(): TurnStatus | undefined {
    if (!this.#hasEdgeTurn) {
      return undefined
    }

    const atMs = leaseClockMs()
    return {
      state: this.#renewal.state(atMs),
      expiresInMs: this.#renewal.expiresInMs(atMs),
      successes: this.#successes,
      failures: this.#failures,
    }
  }

  /**
   * Resolves when the servers for the next connection are known, or returns undefined if they
   * already are. The wait has a timeout, because a connection may succeed without TURN.
   */
  ready(purpose: 'link' | 'call' = 'call'): Promise<void> | undefined {
    if (this.#hasOwnServers) {
      return undefined
    }

    if (this.#edgeInfo === undefined) {
      return this.#withTimeout(this.#readyAfterEdgeInfo(purpose))
    }

    const needsTurn = purpose === 'link' ? this.#linksMayUseEdgeTurn : this.#hasEdgeTurn
    if (!needsTurn) {
      return undefined
    }

    // The machine may start a request now. We wait for it only if we have no valid credentials.
    this.#runner.dispatch({ kind: 'needed' })
    if (this.#validCredentials !== undefined || this.#pendingRequest === undefined) {
      return undefined
    }

    return this.#withTimeout(this.#pendingRequest)
  }

  /** Only the edge's info tells us whether it has TURN. If that request fails, we stop waiting. */
  async #readyAfterEdgeInfo(purpose: 'link' | 'call'): Promise<void> {
    await this.requestEdgeInfo()

    if (this.#edgeInfo !== undefined) {
      await this.ready(purpose)
    }
  }

  /** Resolves when the edge has named its ICE servers, or has failed to. */
  async requestEdgeInfo(): Promise<void> {
    // If the request fails, `edge.infoError` records the error.
    if (!this.#hasOwnServers) {
      await this.#source.edges.current.fetchInfo().catch(() => {})
    }
  }

  #withTimeout(answer: Promise<void>): Promise<void> {
    return withDeadline(answer, TURN_AWAITED_MS, () => {})
  }

  /**
   * Keeps the TURN credentials valid, and calls `onRenewed` after each renewal. Returns a function
   * that unsubscribes.
   */
  subscribe(onRenewed: () => void): () => void {
    this.#renewalHandlers.add(onRenewed)
    this.#stopWatching ??= watchNetwork(() => this.#runner.dispatch({ kind: 'networkChanged' }))
    this.#runner.dispatch({ kind: 'connections', hasAny: true })

    return () => {
      this.#renewalHandlers.delete(onRenewed)

      if (this.#renewalHandlers.size > 0) {
        return
      }

      this.#runner.dispatch({ kind: 'connections', hasAny: false })
      this.#stopWatching?.()
      this.#stopWatching = undefined
    }
  }

  /** Undefined until the edge has described itself. */
  get #edgeInfo(): EdgeInfo | undefined {
    return this.#source.edges.current.info
  }

  get #hasOwnServers(): boolean {
    return this.#source.iceServers !== undefined
  }

  get #hasEdgeTurn(): boolean {
    return !this.#hasOwnServers && this.#edgeInfo?.turn === true
  }

  /** True if the edge has TURN at a price that links may pay. Calls use it at any price. */
  get #linksMayUseEdgeTurn(): boolean {
    return this.#hasEdgeTurn && this.prices.turnCents <= this.prices.centsMax
  }

  get #validCredentials(): Credentials | undefined {
    return this.#renewal.state(leaseClockMs()) === 'valid' ? this.#credentials : undefined
  }

  async #renewCredentials(): Promise<void> {
    const outcome = await this.#fetchCredentials()
    this.#pendingRequest = undefined
    this.#runner.dispatch(outcome)

    if (outcome.kind !== 'granted') {
      this.#failures++
      return
    }

    this.#successes++
    for (const onRenewed of [...this.#renewalHandlers]) {
      onRenewed()
    }
  }

  async #fetchCredentials(): Promise<RenewalInput> {
    const { edges } = this.#source

    try {
      const signal = AbortSignal.timeout(TURN_REQUEST_TIMEOUT_MS)
      const request = { withPass: true, isBackground: true, cache: 'no-store', signal } as const
      const response = await fetchFromEdge(edges.current, 'v1/turn', request)
      const body = (await response.json()) as Record<string, unknown> | null

      const servers = parseIceServers(body?.iceServers)
      // Credentials without a lifetime do not expire.
      const lifetimeMs = body?.lifetimeMs ?? Number.POSITIVE_INFINITY
      const isLifetimeValid = typeof lifetimeMs === 'number' && lifetimeMs > 0
      if (!response.ok || servers === undefined || !isLifetimeValid) {
        return { kind: 'failed', retryAfterMs: parseEdgeError(body).retryAfterMs }
      }

      this.#credentials = { servers, turnServers: parseTurnServers(body?.turnServers) }
      return { kind: 'granted', lifetimeMs }
    } catch (error) {
      edges.client.failures.reporter('requesting TURN credentials')(error)
      return { kind: 'failed', retryAfterMs: 0 }
    }
  }
}
