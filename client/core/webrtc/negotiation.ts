// Establishes a direct connection to one running client of a peer (an *endpoint*). Each link that
// wants one has a `Negotiation`, which runs the negotiation machine and performs its effects on the
// current connection.
//
// A *signal* is a message that travels through a room. Besides offers, answers and candidates,
// there are *binding messages*, which give the connection its keys (bound-path.ts), and *profiles*,
// which describe each side's network (profile-exchange.ts).

import type { LinkSettings } from '../../../protocol/core/link/limits.ts'
import { PathHealth } from '../../../protocol/core/link/path-health.ts'
import { isBindingMessage } from '../../../protocol/core/webrtc/negotiation/binding.ts'
import { NegotiationMachine } from '../../../protocol/core/webrtc/negotiation/machine.ts'
import type {
  NegotiationConfig,
  NegotiationEffect,
  NegotiationInput,
} from '../../../protocol/core/webrtc/negotiation/types.ts'
import { RELAY_CENTS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { decodeProfile, PROFILE_SIGNAL } from '../../../protocol/core/webrtc/paths/profile.ts'
import { encode, tryDecode } from '../../../protocol/core/wire/frames.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { DirectStatus } from '../base/status-report.ts'
import { type BindingLink, BoundPath } from './bound-path.ts'
import type { Connector, DirectPath } from './direct-path.ts'
import type { IceServers } from './ice-servers.ts'
import type { LocalNetwork } from './local-network.ts'
import { ProfileExchange } from './profile-exchange.ts'

export interface NegotiationLink extends Endpoint, BindingLink {
  /** False if only features use the link, and the application does not. */
  readonly isVisible: boolean
  readonly settings: LinkSettings
  readonly canSignal: boolean
  wake(): void
}

interface NegotiationOptions extends Pick<NegotiationConfig, 'polite' | 'declineReason'> {
  /** Returns true while a feature holds the link. */
  readonly isHeld: () => boolean
  /** Called before a connection is created, so that another one can make way for it. */
  readonly beforeConnecting: () => void
}

/** What all direct connections of a client share. */
interface SharedParts {
  readonly servers: IceServers
  readonly network: LocalNetwork
  readonly connector: Connector
}

export class Negotiation {
  /** Tells the link whether the direct connection is healthy enough to carry messages. */
  readonly health: PathHealth
  readonly #link: NegotiationLink
  readonly #config: NegotiationOptions & NegotiationConfig
  readonly #servers: IceServers
  readonly #machine: NegotiationMachine
  readonly #runner: MachineRunner<NegotiationInput, NegotiationEffect>
  readonly #network: LocalNetwork
  readonly #profiles: ProfileExchange
  readonly #connector: Connector
  #connection: DirectPath | undefined
  /** The same connection, wrapped in the exchange of binding messages that gives it its keys. */
  #boundPath: BoundPath | undefined

  constructor(
    link: NegotiationLink,
    config: NegotiationOptions,
    { servers, network, connector }: SharedParts,
  ) {
    this.health = new PathHealth(() => this.#pathPrices(), link.settings, config)
    this.#connector = connector
    this.#link = link
    this.#servers = servers
    this.#config = { ...config, canSignal: () => link.canSignal, random: Math.random }
    this.#machine = new NegotiationMachine(this.#config)
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#network = network
    this.#profiles = new ProfileExchange(network, servers, {
      connectionId: link.connectionId,
      // The `polite` side gives up its offer if both sides make one. The other side leads.
      isLeader: !config.polite,
      signal: (payload) => link.signal(payload),
      isAttempting: () => this.#machine.state.kind === 'attempting',
      skip: (reason) => this.dispatch({ kind: 'skip', reason }),
      onTurnChosen: () => this.#switchTurnServer(),
    })
  }

  /** True if there is no connection, no attempt in progress, and no failed attempt. */
  get isIdle(): boolean {
    return this.#machine.state.kind === 'idle'
  }

  get status(): DirectStatus {
    const { state } = this.#machine
    if (state.kind === 'failed') {
      return {
        state: 'failed',
        reason: state.reason,
        retryInMs: Math.max(0, state.retryAtMs - nowMs()),
      }
    }

    if (state.kind === 'declined') {
      return { state: 'declined', reason: state.reason }
    }

    if (state.kind === 'open') {
      return {
        state: 'open',
        ...(this.#connection?.usesTurn && { turnServer: this.#profiles.turnServer ?? 'any' }),
        ...(this.health.isRelayBetter && { reason: 'relay-better' }),
      }
    }

    // An idle link is shown as `off` if it would not be allowed to connect.
    const reason = state.kind === 'idle' ? this.#config.declineReason() : undefined
    return reason === undefined ? { state: state.kind } : { state: 'off', reason }
  }

  /** True if a connection exists or is being made. */
  get isConnecting(): boolean {
    return this.#connection !== undefined
  }

  /**
   * Called when the link has got its keys. A binding message that the peer sent before then can now
   * be processed.
   */
  onSecured(): void {
    this.#boundPath?.dispatch({ kind: 'wake' })
  }

  /** Receives a signal from the endpoint. */
  receiveSignal(payload: Uint8Array): void {
    if (isBindingMessage(payload)) {
      this.#boundPath?.dispatch({ kind: 'received', bytes: payload.slice(), via: 'signal' })
    } else if (payload[0] === PROFILE_SIGNAL) {
      this.#receiveProfile(payload)
    } else {
      this.#receiveFrame(payload)
    }
  }

  /** If we would decline this peer's offer, we must not tell it anything about our network. */
  get #wouldDecline(): boolean {
    return !this.isConnecting && this.#config.declineReason() !== undefined
  }

  #receiveFrame(payload: Uint8Array): void {
    const frame = tryDecode(payload)
    // The machine itself declines unwanted offers. We filter out those that we cannot use, or that
    // are unlikely to succeed.
    if (frame?.kind === 'offer' && !this.#wouldDecline) {
      if (!this.#connector.accepts(frame.sdp)) {
        return this.#link.signal(
          encode({ kind: 'decline', connection: frame.connection, reason: 'no-webrtc' }),
        )
      }

      // If the two profiles suggest that the attempt would fail, this ends it and tells the peer.
      if (this.#profiles.skipIfUnlikely()) {
        return
      }
    }

    switch (frame?.kind) {
      case 'offer':
      case 'answer':
      case 'candidates':
      case 'decline':
        return this.dispatch({ kind: 'signal', frame })
      default:
        return this.#link.dropped(frame === undefined ? 'malformed' : 'unexpected')
    }
  }

  #receiveProfile(payload: Uint8Array): void {
    if (this.#wouldDecline) {
      return
    }

    const profile = decodeProfile(payload)
    if (profile === undefined) {
      this.#link.dropped('malformed')
    } else {
      this.#profiles.receive(profile)
    }
  }

  dispatch(input: NegotiationInput): void {
    if (input.kind === 'networkChanged') {
      this.#network.forget()
    }

    this.#runner.dispatch(input)

    // After these events the connection may no longer work. We make the link test it now, because
    // an idle connection would otherwise not be tested until its next ping.
    if (input.kind === 'networkChanged' || input.kind === 'iceState') {
      this.health.markActive(nowMs())
      this.#link.wake()
    }
  }

  close(): void {
    this.#runner.dispatch({ kind: 'close' })
    this.#runner.stop()
    this.#profiles.close()
  }

  #perform(effect: NegotiationEffect): void {
    const connection = this.#connection
    switch (effect.kind) {
      case 'create':
        return this.#createConnection(effect.connection)

      case 'makeOffer':
        return connection?.makeOffer(effect.round, effect.restart)

      case 'acceptOffer':
        return connection?.acceptOffer(effect.round, effect.sdp)

      case 'acceptAnswer':
        return connection?.acceptAnswer(effect.sdp)

      case 'addCandidates':
        return connection?.addCandidates(effect.candidates)

      case 'destroy':
        this.#boundPath?.close()
        this.#boundPath = undefined
        connection?.close()
        this.#connection = undefined
        return

      case 'signal': {
        // Our profile goes ahead of the offer or answer, so that the peer can skip the attempt.
        const isOfferOrAnswer = 'sdp' in effect.frame
        if (isOfferOrAnswer && this.#machine.state.kind === 'attempting') {
          this.#profiles.beginAttempt()
        }

        return this.#link.signal(encode(effect.frame))
      }

      case 'opened':
        this.#profiles.endAttempt('opened')
        return this.#boundPath?.dispatch({ kind: 'opened', ends: connection?.readEnds() })

      case 'failed':
        // The machine itself tries again later. We record the failure for the statistics only if
        // its reason says something about the two networks.
        if (effect.reason === 'no-path' || effect.reason === 'ice-failed') {
          this.#profiles.endAttempt('failed')
        }
        return

      case 'drop':
        return this.#link.dropped(effect.reason)
    }
  }

  /**
   * Returns the cost of each path. The relay is ruled out for links that only features use, so that
   * they cause no costs at the edge.
   */
  #pathPrices() {
    const { centsMax, turnCents } = this.#servers.prices
    const mayRelay = this.#link.isVisible && RELAY_CENTS <= centsMax
    return {
      direct: this.#connection?.usesTurn ? turnCents : 0,
      relay: mayRelay ? RELAY_CENTS : Number.POSITIVE_INFINITY,
    }
  }

  /**
   * Moves to the TURN server that the peers have chosen. This replaces the connection, because an
   * ICE restart would keep the old candidate pair if its priority is higher. The relay carries
   * messages in the meantime.
   */
  #switchTurnServer(): void {
    if (!this.#connection?.usesTurn) {
      return
    }

    this.dispatch({ kind: 'close' })
    this.dispatch({ kind: 'connect' })
  }

  #createConnection(id: number): void {
    this.#config.beforeConnecting()

    try {
      this.#connection = this.#connector.create(id, this.#servers, {
        endpoint: this.#link,
        input: (input) => this.dispatch(input),
        turnServer: () => this.#profiles.turnServer,
        onTurnUsed: () => this.#profiles.sendTurnScores(),
        skipIfUnlikely: () => this.#profiles.skipIfUnlikely(),
        negotiated: () =>
          this.#boundPath?.dispatch({ kind: 'described', ends: this.#connection?.readEnds() }),
        received: (channel, bytes) => this.#boundPath?.receive(channel, bytes),
      })

      this.#boundPath = new BoundPath(this.#link, this.#connection)
    } catch {
      // The browser refused to create the connection, because the page has too many connections or
      // an ICE server is invalid.
      this.#runner.dispatch({ kind: 'broken', connection: id })
    }
  }
}
