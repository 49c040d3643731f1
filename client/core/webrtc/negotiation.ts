// Gets links their direct connections. Each link has a `Negotiation`, which is the host of the
// negotiation machine (protocol/core/webrtc/negotiation/README.md defines the terms).

import {
  findEvictable,
  type LinkNeeds,
} from '../../../protocol/core/webrtc/negotiation/eviction.ts'
import { FEATURE_LINKS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import {
  type NegotiationEffect,
  type NegotiationInput,
  NegotiationMachine,
} from '../../../protocol/core/webrtc/negotiation/machine.ts'
import type { DeclineReason } from '../../../protocol/core/wire/frame-registry.ts'
import {
  encodeSignal,
  type SignalFrame,
  tryDecodeSignal,
} from '../../../protocol/core/wire/signal-frames.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { DirectStatus } from '../base/status-report.ts'
import type { ClientParts } from '../client-parts.ts'
import type {
  Connector,
  DirectCarrier,
  DirectExtensions,
  DirectLink,
  DirectPath,
  DirectPathHost,
  NegotiationObserver,
  ObservedNegotiation,
} from './direct-path.ts'
import { IceServers } from './ice-servers.ts'
import { BrowserConnector } from './webrtc-path.ts'

export class Negotiation implements ObservedNegotiation {
  readonly link: DirectLink
  /** What all direct connections of the client share. */
  readonly shared: DirectConnections
  /** True on exactly one side, which withdraws its offer if both make one at once. */
  readonly isPolite: boolean
  /** True if the open connection goes through either peer's TURN server. */
  usesTurn = false

  readonly #machine: NegotiationMachine
  readonly #runner: MachineRunner<NegotiationInput, NegotiationEffect>
  #observer: NegotiationObserver | undefined
  #connection: DirectPath | undefined
  /** Counts the connections that have been closed, so that we can ignore what they report. */
  #generation = 0

  readonly #carrier: DirectCarrier = {
    via: 'direct',
    send: (frame, channel) => this.#connection?.send(channel, frame),
  }

  constructor(link: DirectLink, shared: DirectConnections, isPolite: boolean) {
    this.link = link
    this.shared = shared
    this.isPolite = isPolite

    this.#machine = new NegotiationMachine({
      isPolite,
      declineReason: () => shared.declineReason(link),
      accepts: (offer) => shared.connector.accepts(offer),
      canSignal: () => link.canSignal,
      random: Math.random,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  /** A feature may begin to observe at any time. */
  get observer(): NegotiationObserver | undefined {
    this.#observer ??= this.shared.extensions.probes?.observe(this)
    return this.#observer
  }

  get state() {
    return this.#machine.state.kind
  }

  /** True if a connection is open or is being opened. */
  get hasConnection(): boolean {
    return this.#connection !== undefined
  }

  get status(): DirectStatus {
    const { state } = this.#machine

    switch (state.kind) {
      case 'failed': {
        const retryInMs = Math.max(0, state.retryAtMs - nowMs())
        return { state: 'failed', reason: state.reason, retryInMs }
      }

      case 'declined':
        return { state: 'declined', reason: state.reason }

      case 'open': {
        const isRelayBetter = this.link.isDirectAlive && this.link.via === 'relay'
        return {
          state: 'open',
          ...(this.usesTurn && { turnServer: this.#observer?.turnServer ?? 'any' }),
          ...(isRelayBetter && { reason: 'relay-better' }),
        }
      }

      default: {
        const reason = this.#declineReason
        return reason === undefined ? { state: state.kind } : { state: 'off', reason }
      }
    }
  }

  get #declineReason() {
    return this.hasConnection ? undefined : this.shared.declineReason(this.link)
  }

  dispatch(input: NegotiationInput): void {
    this.#runner.dispatch(input)
  }

  sendSignal(signal: SignalFrame): void {
    this.link.sendSignal(encodeSignal(signal))
  }

  receiveSignal(bytes: Uint8Array): void {
    const signal = tryDecodeSignal(bytes)

    if (signal === undefined) {
      this.link.dropped('malformed')
    } else if (signal.kind !== 'profile') {
      this.dispatch(signal)
    } else if (this.#declineReason === undefined) {
      // A peer whose offer we would decline must not get our own profile in return.
      this.observer?.receiveProfile(signal.json)
    }
  }

  close(): void {
    this.dispatch({ kind: 'disconnect' })
    this.#runner.stop()
    this.#observer?.onEvent('closed')
  }

  #perform(effect: NegotiationEffect): void {
    const connection = this.#connection

    switch (effect.kind) {
      case 'create':
        return this.#create(effect.connection, effect.offer)

      case 'answer':
        return connection?.acceptAnswer(effect.sdp)

      case 'candidate':
        return connection?.addCandidate(effect.candidate)

      case 'decline':
        return this.sendSignal(effect)

      case 'opened':
        this.observer?.onEvent('opened')
        return this.link.setDirect(this.#carrier)

      case 'unreachable':
        return this.observer?.onEvent('unreachable')

      case 'destroy':
        this.#generation++
        this.#connection = undefined
        this.usesTurn = false
        connection?.close()
        return this.link.setDirect(undefined)

      case 'drop':
        return this.link.dropped(effect.reason)
    }
  }

  #create(connection: number, offer: string | undefined): void {
    if (this.observer?.beginAttempt() === false) {
      return
    }

    const { link, shared } = this
    const generation = this.#generation
    const whileCurrent =
      <Value>(handle: (value: Value) => void) =>
      (value: Value) =>
        generation === this.#generation ? handle(value) : undefined

    const kind = offer === undefined ? 'offer' : 'answer'
    const host: DirectPathHost = {
      endpoint: link,
      getIceServers: async () => {
        await shared.servers.ready('link')
        return this.#observer?.iceServers ?? shared.servers.forLinks
      },
      sendDescription: whileCurrent((sdp) => this.sendSignal({ kind, connection, sdp })),
      sendCandidate: whileCurrent((candidate) =>
        this.sendSignal({ kind: 'candidate', connection, candidate }),
      ),
      onMessage: whileCurrent((frame) => link.receive(this.#carrier, frame)),
      report: whileCurrent((event) => this.#onEvent(event)),
      onFailure: whileCurrent(shared.onFailure),
    }

    try {
      shared.makeRoomFor(link)
      this.#connection = shared.connector.create(host, offer)
    } catch (error) {
      // A browser refuses if the page has too many connections.
      shared.onFailure(error)
      this.dispatch({ kind: 'unsupported' })
    }
  }

  #onEvent(event: Parameters<DirectPathHost['report']>[0]): void {
    if (event === 'unstable') {
      this.link.doubtDirect()
    } else if (event === 'turn') {
      this.usesTurn = true
      this.dispatch({ kind: 'replace', inMs: this.shared.servers.usableForMs })
      this.observer?.onEvent('turn')
    } else {
      this.dispatch({ kind: event })
    }
  }
}

/** The client's links (link/links.ts). */
interface LinkTable extends LinkNeeds<DirectLink> {
  readonly all: ReadonlyMap<string, DirectLink>
  readonly blocked: ReadonlySet<string>
  readonly settings: { readonly featureLinksMax?: number }
  readonly directDisabledReason: DeclineReason | undefined
  readonly listener: { readonly features: { readonly extensions: DirectExtensions } | undefined }
}

/** What all connections of a client share: their ICE servers, their transport and their limit. */
export class DirectConnections {
  readonly servers: IceServers
  readonly onFailure: (error: unknown) => void

  readonly #links: LinkTable
  readonly #browserConnector = new BrowserConnector()

  constructor(parts: ClientParts, links: LinkTable) {
    this.#links = links
    this.servers = new IceServers(parts)
    this.onFailure = parts.failures.reporter('using WebRTC')

    try {
      if (parts.directDisabledReason === undefined) {
        this.connector.prepare?.(parts.edges.client.closed)
      }
    } catch (error) {
      this.onFailure(error) // A browser refuses if the page has too many connections.
    }
  }

  get extensions(): DirectExtensions {
    return this.#links.listener.features?.extensions ?? {}
  }

  get connector(): Connector {
    return this.extensions.connector ?? this.#browserConnector
  }

  /** Returns why the link may not get a direct connection now, if that is so. */
  declineReason(link: DirectLink): DeclineReason | undefined {
    const { directDisabledReason, blocked } = this.#links
    const isFull = this.#isAtLimit(link) && this.#findEvictable(link) === undefined

    // A blocked peer gets the same answer as if we were full, so it does not learn of the block.
    return directDisabledReason ?? (isFull || blocked.has(link.id) ? 'too-many' : undefined)
  }

  /** Closes another link's connection, if the limit requires that. */
  makeRoomFor(link: DirectLink): void {
    const evicted = this.#isAtLimit(link) ? this.#findEvictable(link) : undefined
    if (evicted !== undefined) {
      evicted.evictedAtMs = nowMs()
      evicted.closeDirect()
    }

    link.usedAtMs = nowMs() // Otherwise the next offer could evict it before it has opened.
  }

  get #connected(): DirectLink[] {
    return [...this.#links.all.values()].filter((link) => link.hasDirectConnection)
  }

  /** A visible link competes only with other visible ones, so that features cannot crowd it out. */
  #isAtLimit({ isVisible }: DirectLink): boolean {
    return isVisible
      ? this.#connected.filter((link) => link.isVisible).length >= this.connector.connectionsMax
      : this.#connected.length >= (this.#links.settings.featureLinksMax ?? FEATURE_LINKS_MAX)
  }

  #findEvictable(link: DirectLink): DirectLink | undefined {
    const visible = this.#connected.filter(({ isVisible }) => isVisible)
    return link.isVisible ? findEvictable(link, visible, this.#links, nowMs()) : undefined
  }
}
