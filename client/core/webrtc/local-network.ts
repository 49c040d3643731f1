// Measures this client's network: the type of its NAT, and the latency of TURN servers. All links
// of the client share the results. profile-exchange.ts sends them to peers as our *profile*, so
// that both sides can skip direct connections that would fail.
//
// The *site* is a keyed hash of our public address. The *ticket* is signed by the edge, and names
// our internet provider for the statistics of direct connection attempts.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { ATTEMPT_REPORTS_MAX, PROBE_VALID_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { inferNatType, type NatType, stunUrls } from '../../../protocol/core/webrtc/paths/nat.ts'
import { attemptKind, type Profile } from '../../../protocol/core/webrtc/paths/profile.ts'
import { nowMs } from '../base/clock.ts'
import { fetchFromEdge } from '../edge/edge-fetch.ts'
import type { EdgeInfo } from '../edge/edge-info.ts'
import type { Edges } from '../edge/edges.ts'
import type { Connector } from './direct-path.ts'
import { gather, timeTurnServer } from './ice-probes.ts'
import type { IceServers } from './ice-servers.ts'

interface Measurement<Value> {
  readonly atMs: number
  readonly done: Promise<Value>
}

export class LocalNetwork {
  /**
   * The most recently measured NAT type, which is kept after a change of network. Undefined before
   * the first direct attempt.
   */
  nat: NatType | undefined
  readonly #edges: Edges
  readonly #servers: IceServers
  /** The connector creates direct connections. Node peers and browsers have different ones. */
  readonly #getConnector: () => Connector | undefined
  /** Undefined until the NAT of the current network is measured. */
  #currentNetwork: { readonly nat: NatType; readonly info: EdgeInfo | undefined } | undefined
  #measurement: Measurement<void> | undefined
  /** True if the network may have changed since the edge's first answer. */
  #hasMoved = false
  /** Keyed by the host of the TURN server. */
  readonly #turnTimes = new Map<string, Measurement<number | undefined>>()
  /** An attempt's *kind* is both NAT types and the peer's provider. We report each kind once. */
  readonly #reportedKinds = new Set<string>()

  constructor(edges: Edges, servers: IceServers, getConnector: () => Connector | undefined) {
    this.#getConnector = getConnector
    this.#edges = edges
    this.#servers = servers
  }

  /**
   * The description of our network that we send to peers. Empty if this client never skips direct
   * connection attempts.
   */
  get profile(): Profile {
    if (!this.#maySkipAttempts) {
      return {}
    }

    // Only the connector of a Node peer detects the NAT itself.
    const detectsNatItself = this.#getConnector()?.detectNat !== undefined
    const isNode = detectsNatItself ? true : undefined

    // Before the measurement, we know only our site, and after a change of network not even that.
    if (this.#currentNetwork === undefined) {
      return this.#hasMoved ? {} : { site: this.#edges.current.info?.paths.site, isNode }
    }

    const { nat, info } = this.#currentNetwork

    // If UDP is blocked, our ICE candidates do not reveal our IP address. We then omit the ticket,
    // because it would reveal our internet provider.
    const ticket = nat === 'udp-blocked' ? undefined : info?.attempts?.ticket
    return { nat, site: info?.paths.site, ticket, isNode }
  }

  /** The kinds of attempts that seldom succeed, according to the edge's statistics. */
  get rarelyWorking(): readonly string[] {
    return this.#currentNetwork?.info?.attempts?.rarelyWorking ?? []
  }

  /** Measures the NAT, unless there is a recent measurement. Never rejects. */
  measure(): Promise<void> {
    if (isFresh(this.#measurement)) {
      return this.#measurement.done
    }

    const done: Promise<void> = this.#detect().then((result) => {
      if (this.#measurement?.done !== done) {
        return // The network has changed meanwhile.
      }

      this.#currentNetwork = result
      this.nat = result.nat
    })

    this.#measurement = { atMs: nowMs(), done }
    return done
  }

  /** Discards all measurements, because the device may be in another network now. */
  forget(): void {
    this.#currentNetwork = undefined
    this.#measurement = undefined
    this.#hasMoved = true
    this.#turnTimes.clear()
  }

  /** Measures the latency of a TURN server, unless there is a recent measurement. */
  timeTurn(host: string, server: IceServer): Promise<number | undefined> {
    const last = this.#turnTimes.get(host)
    const measurement = isFresh(last) ? last : { atMs: nowMs(), done: timeTurnServer(server) }
    this.#turnTimes.set(host, measurement)

    return measurement.done
  }

  /**
   * Reports the outcome of a direct connection attempt to the edge, if it is useful for the edge's
   * statistics.
   */
  report(peer: Profile, endpoint: string, opened: boolean): void {
    const kind = attemptKind(this.profile, peer)
    const isAtLimit = this.#reportedKinds.size === ATTEMPT_REPORTS_MAX
    if (kind === undefined || this.#reportedKinds.has(kind) || isAtLimit) {
      return
    }

    this.#reportedKinds.add(kind)
    const body = JSON.stringify({
      nat: this.nat,
      peer: { tab: endpoint, nat: peer.nat, ticket: peer.ticket },
      opened,
    })

    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body }
    fetchFromEdge(this.#edges.current, 'v1/attempts', { ...request, isBackground: true }).catch(
      this.#edges.client.failures.reporter('reporting an attempt'),
    )
  }

  /**
   * Direct attempts are never skipped if TURN is available, because TURN can connect any two peers.
   * We assume that the application's own ICE servers include TURN.
   */
  get #maySkipAttempts(): boolean {
    return !this.#servers.isCustom && !this.#servers.hasTurnForLinks
  }

  /** Resolves to the type of our NAT, and to the edge's description with our site and ticket. */
  async #detect() {
    // An attempt may start before the edge has named its STUN servers. Measuring then would leave
    // the NAT unknown until the result expires.
    await this.#servers.requestEdgeInfo()

    const edge = this.#edges.current

    // The site and the ticket depend on our public address, which may have changed since the edge
    // issued them. So we request them again, except for the first measurement in the first network.
    const hasMeasuredBefore = this.nat !== undefined
    const isInfoOutdated = this.#maySkipAttempts && (this.#hasMoved || hasMeasuredBefore)
    const servers = this.#servers.forLinks()

    const detecting =
      this.#getConnector()?.detectNat?.(stunUrls(servers)) ?? gather(servers).then(inferNatType)
    const locating = isInfoOutdated
      ? edge.refreshInfo().catch(edge.client.failures.reporter('locating this client'))
      : edge.info

    const [nat, info] = await Promise.all([detecting.catch(() => 'unknown' as const), locating])
    return { nat, info }
  }
}

function isFresh<Value>(
  measurement: Measurement<Value> | undefined,
): measurement is Measurement<Value> {
  return measurement !== undefined && nowMs() - measurement.atMs < PROBE_VALID_MS
}
