// The ICE servers of a client's direct connections. They come from the edge, unless the application
// has its own. protocol/core/edge/turn/renewal.ts decides when to request TURN credentials.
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
import type { Edges } from '../edge/edges.ts'

const TURN_REQUEST_TIMEOUT_MS = 10_000

export interface IceSource {
  readonly edges: Edges
  /** The application's servers. They replace those of the edge. */
  readonly custom: readonly IceServer[] | undefined
}

interface Credentials {
  readonly servers: readonly IceServer[]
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
    hasTurn: () => this.#usesEdgeTurn,
    random: () => Math.random(),
  })
  readonly #runner = new MachineRunner<RenewalInput, RenewalEffect>(
    this.#renewal,
    // The machine's only effect is to request credentials.
    () => {
      this.#pendingRequest = this.#renewCredentials()
    },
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
    const { custom, edges } = this.#source
    return custom ?? this.#validCredentials?.servers ?? edges.current.info?.iceServers ?? []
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
    return chosen === undefined ? this.current : [...stun, chosen.server]
  }

  get isCustom(): boolean {
    return this.#source.custom !== undefined
  }

  get hasTurnForLinks(): boolean {
    return this.#usesEdgeTurn && this.prices.turnCents <= this.prices.centsMax
  }

  /** True if gathering candidates for a link cannot allocate a port on any TURN server. */
  get hasOnlyStunForLinks(): boolean {
    const urls = this.forLinks().flatMap((server) => server.urls)
    return !this.hasTurnForLinks && urls.every((url) => url.startsWith('stun:'))
  }

  get prices(): PathInfo {
    const edgePrices = this.isCustom ? undefined : this.#source.edges.current.info?.paths
    return edgePrices ?? DEFAULT_PATH_INFO
  }

  /** The TURN servers that two peers can choose from. */
  get turnServers(): readonly TurnServer[] {
    return this.#validCredentials?.turnServers ?? []
  }

  /** Undefined if this client never requests credentials. */
  get status(): TurnStatus | undefined {
    if (!this.#usesEdgeTurn) {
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
    const { custom, edges } = this.#source
    if (custom !== undefined) {
      return undefined
    }

    // We do not know yet whether the edge has TURN. Get its description, and then start again.
    if (edges.current.info === undefined) {
      return this.#withTimeout(
        this.requestEdgeInfo().then(() => edges.current.info && this.ready(purpose)),
      )
    }

    const needsTurn = purpose === 'link' ? this.hasTurnForLinks : this.#usesEdgeTurn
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

  /** Resolves when the edge has named its ICE servers, or has failed to. */
  async requestEdgeInfo(): Promise<void> {
    const { custom, edges } = this.#source

    // If the request fails, `edge.infoError` records the error.
    if (custom === undefined) {
      await edges.current.fetchInfo().catch(() => {})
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

  get #usesEdgeTurn(): boolean {
    return this.#source.custom === undefined && this.#source.edges.current.info?.turn === true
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
      const hasLifetime = typeof lifetimeMs === 'number' && lifetimeMs > 0
      if (!response.ok || servers === undefined || !hasLifetime) {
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
