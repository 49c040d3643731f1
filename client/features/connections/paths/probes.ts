// Plugs the measurements of a client's network and of its links' paths into the core. Without them,
// a link tries every direct connection, and uses any that works.

import type { IceServer } from '../../../../protocol/core/edge/bootstrap.ts'
import {
  ATTEMPT_REPORTS_MAX,
  PROBE_VALID_MS,
} from '../../../../protocol/core/webrtc/paths/limits.ts'
import { inferNatType, type NatType, stunUrls } from '../../../../protocol/core/webrtc/paths/nat.ts'
import {
  attemptKind,
  type Profile,
} from '../../../../protocol/features/connections/paths/profile.ts'
import {
  type FeatureHost,
  gather,
  type IceServers,
  type NegotiationObserver,
  nowMs,
  type ObservedNegotiation,
  timeTurnServer,
} from '../../../host/index.ts'
import { ProfileExchange } from './profile-exchange.ts'

export class Probes {
  /** True while the settings ask for error correction. */
  repeatsDatagrams = false

  readonly #host: FeatureHost
  readonly #reportedKinds = new Set<string>()
  /** Undefined until a link wants a direct connection. */
  #network: LocalNetwork | undefined

  constructor(host: FeatureHost) {
    this.#host = host
  }

  get nat(): NatType | undefined {
    return this.#network?.lastKnownNat
  }

  observe(negotiation: ObservedNegotiation): NegotiationObserver {
    this.#network ??= new LocalNetwork(this.#host, negotiation.shared)

    return new ProfileExchange(negotiation, this.#network, this)
  }

  networkChanged(): void {
    this.#network?.forget()
  }

  /**
   * Tells the edge whether an attempt to connect directly has succeeded, so that it learns which
   * ones clients can skip. Each kind of attempt is reported only once, and one whose kind is
   * unknown, or whose outcome is predictable, is not reported at all.
   */
  reportAttempt(own: Profile, peer: Profile, peerConnectionId: string, hasOpened: boolean): void {
    const kind = attemptKind(own, peer)
    const isAtLimit = this.#reportedKinds.size === ATTEMPT_REPORTS_MAX
    if (kind === undefined || this.#reportedKinds.has(kind) || isAtLimit) {
      return
    }

    this.#reportedKinds.add(kind)

    // The peer's ticket is signed by the edge, and names its provider.
    const body = JSON.stringify({
      nat: own.nat,
      peer: { tab: peerConnectionId, nat: peer.nat, ticket: peer.ticket },
      opened: hasOpened,
    })

    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body }
    this.#host.edge
      .fetch('v1/attempts', { ...request, isBackground: true })
      .catch(this.#host.report.failure('reporting an attempt'))
  }
}

// ---- this client's network ----------------------------------------------------------------------

type EdgeInfo = IceServers['edges']['current']['info']

interface Measurement<Value> {
  readonly atMs: number
  readonly done: Promise<Value>
}

/** What we know about the network that we are in now. */
type Knowledge =
  /** We have measured nothing yet, and have the edge's info from when this client started. */
  | { readonly kind: 'initial' }
  /** The network has changed, so even our site may be different now. */
  | { readonly kind: 'moved' }
  /** `info` has our site and ticket. It is undefined if the edge has not answered. */
  | { readonly kind: 'measured'; readonly nat: NatType; readonly info: EdgeInfo }

/**
 * Measures the type of our NAT, and the latency of TURN servers. All links of the client share the
 * results. Our profile's `site` and `ticket` are copied from the edge's info.
 */
export class LocalNetwork {
  /** The result of the latest measurement, even if that was in another network. */
  lastKnownNat: NatType | undefined
  readonly #host: FeatureHost
  readonly #edges: IceServers['edges']
  readonly #servers: IceServers
  readonly #direct: ObservedNegotiation['shared']
  #knowledge: Knowledge = { kind: 'initial' }
  /** The latest measurement of the NAT, which may still be running. */
  #natMeasurement: Measurement<void> | undefined
  /** Keyed by the host of the TURN server. */
  readonly #turnTimes = new Map<string, Measurement<number | undefined>>()

  constructor(host: FeatureHost, direct: ObservedNegotiation['shared']) {
    this.#host = host
    this.#direct = direct
    this.#servers = direct.servers
    this.#edges = direct.servers.edges
  }

  /**
   * The description of our network that we send to peers. It is empty if we have a TURN server,
   * because that can connect any two peers, and so every connection is worth trying.
   */
  get profile(): Profile {
    const knowledge = this.#knowledge
    if (this.#servers.hasTurnForLinks || knowledge.kind === 'moved') {
      return {}
    }

    // The field is either true or absent. Only Node's connector has a `detectNat` method.
    const isNode = this.#direct.connector.detectNat === undefined ? undefined : true

    if (knowledge.kind === 'initial') {
      return { site: this.#edges.current.info?.paths.site, isNode }
    }

    // If UDP is blocked, our ICE candidates do not reveal our IP address. We then omit the ticket,
    // because it would reveal our internet provider.
    const { nat, info } = knowledge
    const ticket = nat === 'udp-blocked' ? undefined : info?.attempts?.ticket
    return { nat, site: info?.paths.site, ticket, isNode }
  }

  /** The kinds of direct connection that seldom succeed, according to the edge's statistics. */
  get rarelyWorking(): readonly string[] {
    const info = this.#knowledge.kind === 'measured' ? this.#knowledge.info : undefined
    return info?.attempts?.rarelyWorking ?? []
  }

  /** Measures the NAT, unless there is a recent measurement. Never rejects. */
  measure(): Promise<void> {
    if (isFresh(this.#natMeasurement)) {
      return this.#natMeasurement.done
    }

    const done: Promise<void> = this.#detectNatAndGetInfo().then((result) => {
      if (this.#natMeasurement?.done !== done) {
        return // The network has changed meanwhile.
      }

      this.#knowledge = { kind: 'measured', ...result }
      this.lastKnownNat = result.nat
    })

    this.#natMeasurement = { atMs: nowMs(), done }
    return done
  }

  /** Discards all measurements, because the device may be in another network now. */
  forget(): void {
    this.#knowledge = { kind: 'moved' }
    this.#natMeasurement = undefined
    this.#turnTimes.clear()
  }

  /**
   * Measures the latency of a TURN server, unless there is a recent measurement. Resolves to
   * undefined if the server does not answer, or if the browser refuses to use it.
   */
  timeTurn(host: string, server: IceServer): Promise<number | undefined> {
    const last = this.#turnTimes.get(host)
    if (isFresh(last)) {
      return last.done
    }

    const done = timeTurnServer(server).catch(this.#host.report.failure('timing a TURN server'))
    this.#turnTimes.set(host, { atMs: nowMs(), done })

    return done
  }

  /** Resolves to the type of our NAT, and to the edge's info with our site and ticket. */
  async #detectNatAndGetInfo() {
    // We may be asked to measure before the edge has named its STUN servers. Without them, the NAT
    // would stay unknown until the result expires.
    await this.#servers.requestEdgeInfo()

    const servers = this.#servers.forLinks
    const pendingNat =
      this.#direct.connector.detectNat?.(stunUrls(servers)) ?? gather(servers).then(inferNatType)

    // The site and the ticket depend on our public address, which may have changed since the edge
    // issued them. So we request them again, unless they are new or our profile does not use them.
    const edge = this.#edges.current
    const needsFreshInfo = this.#knowledge.kind !== 'initial' && !this.#servers.hasTurnForLinks
    const pendingInfo = needsFreshInfo
      ? edge.refreshInfo().catch(this.#host.report.failure('locating this client'))
      : edge.info

    const nat = await pendingNat.catch(this.#host.report.failure('detecting the NAT'))
    return { nat: nat ?? 'unknown', info: await pendingInfo }
  }
}

function isFresh<Value>(
  measurement: Measurement<Value> | undefined,
): measurement is Measurement<Value> {
  return measurement !== undefined && nowMs() - measurement.atMs < PROBE_VALID_MS
}
