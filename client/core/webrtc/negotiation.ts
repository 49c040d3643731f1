// Establishes a direct connection for one *link*, our lasting session with a remote client. The
// link works without one too, by relaying through a room at the edge.
//
// The negotiation machine decides when to create, restart and close a connection, and this class
// performs its effects. It also sorts the peer's *signals*, the messages that set a connection up
// and travel through a room. They are offers, answers and candidates for the machine, key exchange
// messages for bound-path.ts, or descriptions of the peer's network for profile-exchange.ts.
//
// Such a description is a *profile*. If the two profiles show that an attempt to connect is likely
// to fail, the peers *skip* it.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { Carrier } from '../link/secure-carriers.ts'
import { NegotiationMachine } from '../../../protocol/core/webrtc/negotiation/machine.ts'
import type {
  NegotiationConfig,
  NegotiationEffect,
  NegotiationInput,
} from '../../../protocol/core/webrtc/negotiation/types.ts'
import { decodeProfile, PROFILE_SIGNAL } from '../../../protocol/core/webrtc/paths/profile.ts'
import type { SignalOf } from '../../../protocol/core/wire/signal-frames.ts'
import { encodeSignal, tryDecodeSignal } from '../../../protocol/core/wire/signal-frames.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { DirectStatus } from '../base/status-report.ts'
import type { Connector, DirectPath } from './direct-path.ts'
import { ProfileExchange, type ProfileOptions } from './profile-exchange.ts'

export interface NegotiationLink extends Endpoint {
  /** True if the application uses the link, and false if only Waypost's own features do. */
  readonly isVisible: boolean
  /** True if a signal can reach the peer now. */
  readonly canSignal: boolean
  sendSignal(signal: Uint8Array): void
  /** Sets the carrier of a connection that has opened, or removes it. */
  setDirect(carrier: Carrier | undefined): void
  receive(carrier: Carrier, frame: Uint8Array): void
  /** Has the carrier tested, because it may have broken. */
  doubtDirect(): void
  dropped(reason: DropReason): void
}

interface NegotiationOptions extends ProfileOptions, Pick<NegotiationConfig, 'declineReason'> {
  readonly connector: Connector
  /** Called before a connection is created, so that another one can make way for it. */
  readonly beforeConnecting: () => void
  readonly onFailure: (error: unknown) => void
}

export class Negotiation {
  readonly #link: NegotiationLink
  readonly #options: NegotiationOptions
  readonly #machine: NegotiationMachine
  readonly #runner: MachineRunner<NegotiationInput, NegotiationEffect>
  /** Decides whether to skip an attempt and which TURN server to use, and reports the outcome. */
  readonly #profiles: ProfileExchange
  #connection: DirectPath | undefined
  readonly #carrier: Carrier = {
    via: 'direct',
    send: (frame, channel) => this.#connection?.send(channel, frame),
  }

  constructor(link: NegotiationLink, options: NegotiationOptions) {
    this.#link = link
    this.#options = options

    const canSignal = () => link.canSignal
    this.#machine = new NegotiationMachine({ ...options, canSignal, random: Math.random })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))

    this.#profiles = new ProfileExchange(link, options, {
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
      }
    }

    // An idle link is shown as `off` if it would not be allowed to connect.
    const reason = state.kind === 'idle' ? this.#options.declineReason() : undefined
    return reason === undefined ? { state: state.kind } : { state: 'off', reason }
  }

  /** True if a connection is open or is being opened. */
  get hasConnection(): boolean {
    return this.#connection !== undefined
  }

  /** Receives a signal from the peer. */
  receiveSignal(payload: Uint8Array): void {
    if (payload[0] === PROFILE_SIGNAL) {
      this.#receiveProfile(payload)
    } else {
      this.#receiveNegotiationFrame(payload)
    }
  }

  /** If we would decline this peer's offer, we must not tell it anything about our network. */
  get #wouldDecline(): boolean {
    return !this.hasConnection && this.#options.declineReason() !== undefined
  }

  #receiveNegotiationFrame(payload: Uint8Array): void {
    const frame = tryDecodeSignal(payload)

    switch (frame?.kind) {
      case 'offer':
        return this.#receiveOffer(frame)
      case 'answer':
      case 'candidates':
      case 'decline':
        return this.dispatch({ kind: 'signal', frame })
      case undefined:
        return this.#link.dropped('malformed')
    }
  }

  #receiveOffer(offer: SignalOf<'offer'>): void {
    // The machine declines an offer that we don't want. One that we do want must first pass two
    // checks: our connector must support it, and the profiles must not tell us to skip the attempt.
    if (!this.#wouldDecline) {
      if (!this.#options.connector.accepts(offer.sdp)) {
        return this.#link.sendSignal(
          encodeSignal({ kind: 'decline', connection: offer.connection, reason: 'no-webrtc' }),
        )
      }

      const isSkipped = this.#profiles.tryToSkip()
      if (isSkipped) {
        return
      }
    }

    this.dispatch({ kind: 'signal', frame: offer })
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
      this.#options.network.forget()
    }

    this.#runner.dispatch(input)

    // After these events the connection may no longer work. An idle connection is rarely pinged,
    // so we return to frequent pings, and have the link send one if it is due.
    if (input.kind === 'networkChanged' || input.kind === 'iceState') {
      this.#link.doubtDirect()
    }
  }

  close(): void {
    this.dispatch({ kind: 'disconnect' })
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
        this.#link.setDirect(undefined)
        connection?.close()
        this.#connection = undefined
        return

      case 'signal': {
        // `beginAttempt` sends our profile. The peer needs it before the offer or answer, in order
        // to decide whether to skip the attempt.
        const isOfferOrAnswer = 'sdp' in effect.frame
        if (isOfferOrAnswer && this.#machine.state.kind === 'attempting') {
          this.#profiles.beginAttempt()
        }

        return this.#link.sendSignal(encodeSignal(effect.frame))
      }

      case 'opened':
        this.#profiles.endAttempt('opened')

        return this.#link.setDirect(this.#carrier)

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
   * Moves to the TURN server that the peers have chosen. This replaces the connection, because an
   * ICE restart would keep the old candidate pair if its priority is higher. The room relays
   * messages in the meantime.
   */
  #switchTurnServer(): void {
    if (!this.#connection?.usesTurn) {
      return
    }

    this.dispatch({ kind: 'disconnect' })
    this.dispatch({ kind: 'connect' })
  }

  #createConnection(id: number): void {
    const { connector, servers, beforeConnecting, onFailure } = this.#options
    beforeConnecting()

    try {
      this.#connection = connector.create(id, servers, {
        endpoint: this.#link,
        dispatch: (input) => this.dispatch(input),
        getTurnServer: () => this.#profiles.turnServer,
        tryToSkip: () => this.#profiles.tryToSkip(),
        onMessage: (frame) => this.#link.receive(this.#carrier, frame),
        onTurnUsed: () => this.#profiles.startTurnChoice(),
        onFailure,
      })

    } catch (error) {
      // A browser refuses if the page has too many connections, or if an ICE server is invalid.
      onFailure(error)
      this.dispatch({ kind: 'platformFailed', connection: id })
    }
  }
}
