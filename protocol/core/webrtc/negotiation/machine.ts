// Establishes and maintains a WebRTC connection to one peer. It follows the perfect negotiation
// pattern that MDN describes: when both peers send an offer at once, the one that is designated as
// *polite* withdraws its own.
//
// Signals travel through the room and can be lost, so offers and candidates are resent until they
// are answered. When an open connection stops working, the machine first tries an ICE restart, and
// then a new connection with backoff. See README.md.
//
// A *round* is one offer and its answer. The first round opens a connection, and each ICE restart
// takes the next number. We recognise outdated signals by their connection id and their round.
//
// Invariants
// 1. There is at most one current connection, and inputs about any other connection are ignored.
// 2. When both peers send an offer at the same time, exactly one of the offers is answered.
// 3. Every attempt eventually either opens or fails with a reason.
// 4. A failed restart closes an open connection only if that connection was silent or disconnected.
// 5. No attempt begins while signals cannot reach the peer.

import { earliest, hasPassed } from '../../base/deadlines.ts'
import { type Machine, randomU32 } from '../../base/machine-interface.ts'
import { FULL_BUCKET, take } from '../../base/token-bucket.ts'
import type { SignalOf, SignalFrame } from '../../wire/signal-frames.ts'
import { OutgoingSignals } from './outgoing-signals.ts'
import {
  ATTEMPT_RETRY_MAX_MS,
  ATTEMPT_TIMEOUT_MS,
  ICE_RESTART_AFTER_MS,
  ICE_RESTART_SILENT_MS,
  OFFERS_BURST,
  OFFERS_PER_SECOND,
  POLITE_DELAY_MS,
  RECONNECT_DELAY_MS,
  RECONNECT_JITTER_MS,
  RESTART_TIMEOUT_MS,
  retryDelayMs,
} from './timing.ts'
import type {
  FailureReason,
  IceState,
  NegotiationConfig,
  NegotiationEffect,
  NegotiationInput,
  NegotiationState,
} from './types.ts'

/** What we know about one RTCPeerConnection. */
interface Connection {
  readonly id: number
  readonly signals: OutgoingSignals
  /** True once we have received an offer or an answer from the peer. */
  hasPeerDescription: boolean
  /** True if the connection is open but the link receives nothing on it. */
  isSilent: boolean
  /** True if the connection is open but ICE reports it as disconnected. */
  isDisconnected: boolean
  /** When the attempt or the ICE restart times out. It is set only while we are negotiating. */
  deadlineMs: number | undefined
  /** ICE restarts at this time, unless the connection recovers. */
  restartAtMs: number | undefined
}

/** The inputs that report an event of one particular connection. */
type ConnectionInput = Extract<NegotiationInput, { connection: number }>

/**
 * Maximum number of closed connections whose ids are remembered. Signals for older connections are
 * unlikely to arrive, because each connection lasts at least a round trip.
 */
const CLOSED_IDS_MAX = 8
const OFFER_RATE = { perSecond: OFFERS_PER_SECOND, burst: OFFERS_BURST }
const IDLE: NegotiationState = { kind: 'idle' }

export class NegotiationMachine implements Machine<NegotiationInput, NegotiationEffect> {
  readonly #config: NegotiationConfig
  #state: NegotiationState = IDLE
  /** Set while the state is `attempting` or `open`. */
  #connection: Connection | undefined
  /** True if an attempt is due, but waits until signals can reach the peer. */
  #isPostponed = false
  /** The number of failed attempts since a connection last opened. */
  #failureCount = 0
  /** When an open connection, or its ICE restart, last failed. Backoff is shorter soon after. */
  #failedWhileOpenAtMs = Number.NEGATIVE_INFINITY
  /** The ids of recently closed connections, which late frames must not reopen. */
  #closedIds: number[] = []
  /** Limits how often the peer may start a connection. The value is when it will be full again. */
  #offerBucket = FULL_BUCKET
  #effects: NegotiationEffect[] = []

  constructor(config: NegotiationConfig) {
    this.#config = config
  }

  get state(): NegotiationState {
    return this.#state
  }

  get #isOpen(): boolean {
    return this.#state.kind === 'open'
  }

  get wakeAtMs(): number | undefined {
    if (this.#isPostponed) {
      return undefined
    }

    const connection = this.#connection
    if (connection === undefined) {
      return this.#state.kind === 'failed' ? this.#state.retryAtMs : undefined
    }

    const { deadlineMs, restartAtMs, signals } = connection
    return earliest([deadlineMs, restartAtMs, signals.candidatesDueAtMs, signals.resendAtMs])
  }

  receive(input: NegotiationInput, nowMs: number): readonly NegotiationEffect[] {
    this.#effects = []

    // An input about any connection but the current one is ignored (invariant 1).
    if (!('connection' in input)) {
      this.#dispatch(input, nowMs)
    } else if (input.connection === this.#connection?.id) {
      this.#dispatchToConnection(this.#connection, input, nowMs)
    }

    return this.#effects
  }

  #dispatch(input: Exclude<NegotiationInput, ConnectionInput>, nowMs: number): void {
    const connection = this.#connection

    switch (input.kind) {
      case 'connect':
        if (this.#state.kind === 'idle') {
          this.#beginAttempt(nowMs)
        }
        return

      case 'signal':
        return this.#onSignal(input.frame, nowMs)

      case 'silent':
        // The connection is open, but the peer has stopped answering on it.
        if (connection !== undefined && this.#isOpen) {
          connection.isSilent = true
          connection.restartAtMs ??= nowMs + ICE_RESTART_SILENT_MS + this.#politeDelayMs()
        }
        return

      case 'responsive':
        if (connection !== undefined && this.#isOpen) {
          markWorking(connection)
        }
        return

      case 'signalingRestored':
        if (this.#isPostponed) {
          this.#beginAttempt(nowMs)
        } else if (connection !== undefined) {
          connection.signals.resendAll(nowMs)
        }
        return

      case 'networkChanged':
        return this.#onNetworkChanged(nowMs)

      case 'skip':
        // The two peers' networks make a direct connection impossible or unlikely. Another attempt
        // would fare no better, so we wait for the longest backoff.
        if (!this.#isOpen) {
          this.#retryAfter(ATTEMPT_RETRY_MAX_MS, input.reason, nowMs)
        }
        return

      case 'disconnect':
        return this.#endConnection(IDLE)

      case 'wake':
        return this.#onWake(connection, nowMs)
    }
  }

  #dispatchToConnection(connection: Connection, input: ConnectionInput, nowMs: number): void {
    switch (input.kind) {
      case 'localDescription':
        return input.type === 'offer'
          ? connection.signals.sendOffer(input, nowMs)
          : connection.signals.sendAnswer(input, nowMs)
      case 'candidate':
        return connection.signals.addCandidate(input.candidate, nowMs)
      case 'iceState':
        return this.#onIceState(connection, input.state, nowMs)
      case 'channelsOpen':
        return this.#onChannelsOpen(connection)
      case 'channelsClosed':
        return this.#onConnectionLost(nowMs)
      case 'platformFailed':
        // The browser has thrown an error, so it cannot set up this connection.
        return this.#fail('not-supported', nowMs)
      case 'turnRenewed':
        // The connection's TURN credentials have been replaced, which takes effect in a restart.
        if (this.#isOpen) {
          this.#restartIce(connection, nowMs)
        }
    }
  }

  // ---- attempts ---------------------------------------------------------------------------------

  #beginAttempt(nowMs: number): void {
    this.#isPostponed = !this.#config.canSignal()
    if (this.#isPostponed) {
      return
    }

    // While we would decline the peer's offer, we make none ourselves.
    if (this.#config.declineReason() !== undefined) {
      this.#state = IDLE
      return
    }

    // A connection's id is never 0.
    const id = randomU32(this.#config.random) || 1
    const connection = this.#createConnection(id, nowMs)
    this.#makeOffer(connection, { restart: false })
  }

  /** Begins an attempt with a new connection, which replaces any current one. */
  #createConnection(id: number, nowMs: number): Connection {
    const connection: Connection = {
      id,
      signals: new OutgoingSignals(id, {
        send: (frame) => this.#emit({ kind: 'signal', frame }),
        isNegotiating: () => connection.deadlineMs !== undefined,
      }),
      hasPeerDescription: false,
      isSilent: false,
      isDisconnected: false,
      deadlineMs: nowMs + ATTEMPT_TIMEOUT_MS,
      restartAtMs: undefined,
    }

    this.#endConnection({ kind: 'attempting' })
    this.#connection = connection
    this.#emit({ kind: 'create', connection: id })

    return connection
  }

  #makeOffer({ id, signals }: Connection, { restart }: { restart: boolean }): void {
    signals.beginOffer()
    this.#emit({ kind: 'makeOffer', connection: id, round: signals.round, restart })
  }

  #restartIce(connection: Connection, nowMs: number): void {
    connection.restartAtMs = undefined

    if (connection.signals.isOffering) {
      return // A restart is already under way.
    }

    connection.deadlineMs = nowMs + RESTART_TIMEOUT_MS
    this.#makeOffer(connection, { restart: true })
  }

  #onNetworkChanged(nowMs: number): void {
    if (this.#connection !== undefined && this.#isOpen) {
      return this.#restartIce(this.#connection, nowMs)
    }

    // An attempt that is unfinished or has failed may succeed on the new network.
    if (this.#state.kind === 'attempting') {
      this.#endConnection(IDLE)
      this.#beginAttempt(nowMs)
    } else if (this.#state.kind === 'failed') {
      this.#beginAttempt(nowMs)
    }
  }

  #onChannelsOpen(connection: Connection): void {
    this.#failureCount = 0
    this.#state = { kind: 'open' }
    markWorking(connection)
    this.#emit({ kind: 'opened', connection: connection.id })
  }

  #onIceState(connection: Connection, state: IceState, nowMs: number): void {
    if (state === 'closed') {
      return this.#onConnectionLost(nowMs)
    }

    if (state === 'connected') {
      connection.isDisconnected = false

      // ICE can report `connected` although no data gets through. So after a `silent` input, which
      // means that the peer has stopped answering, we wait for a `responsive` one.
      if (this.#isOpen && !connection.isSilent) {
        markWorking(connection)
      }

      return
    }

    if (!this.#isOpen) {
      if (state === 'failed') {
        this.#fail('ice-failed', nowMs)
      }

      return
    }

    // An open connection is `disconnected` or has `failed`. The first often heals by itself, so we
    // wait a little before restarting ICE.
    connection.isDisconnected = true
    const waitMs = state === 'failed' ? 0 : ICE_RESTART_AFTER_MS
    const restartAtMs = nowMs + waitMs + this.#politeDelayMs()
    connection.restartAtMs = earliest([connection.restartAtMs, restartAtMs])
  }

  /** Both peers notice a problem at about the same time. One waits, so that offers rarely cross. */
  #politeDelayMs(): number {
    return this.#config.polite ? POLITE_DELAY_MS : 0
  }

  #onConnectionLost(nowMs: number): void {
    if (!this.#isOpen) {
      return this.#fail('ice-failed', nowMs)
    }

    // No attempt has failed here, so we emit no `failed` effect, and retry soon without backoff.
    const jitterMs = this.#config.random() * RECONNECT_JITTER_MS
    const retryAtMs = nowMs + RECONNECT_DELAY_MS + jitterMs + this.#politeDelayMs()
    this.#failedWhileOpenAtMs = nowMs
    this.#endConnection({ kind: 'failed', reason: 'no-path', retryAtMs })
  }

  /** Ends the attempt, and schedules the next with backoff. */
  #fail(reason: FailureReason, nowMs: number): void {
    const delayMs = retryDelayMs(this.#failureCount, nowMs - this.#failedWhileOpenAtMs)
    this.#failureCount++
    this.#retryAfter(delayMs, reason, nowMs)
  }

  #retryAfter(delayMs: number, reason: FailureReason, nowMs: number): void {
    const jitterFactor = 1 + this.#config.random() / 4
    this.#endConnection({ kind: 'failed', reason, retryAtMs: nowMs + delayMs * jitterFactor })
    this.#emit({ kind: 'failed', reason })
  }

  /** Ends the current connection or postponed attempt, if there is one, and enters a new state. */
  #endConnection(nextState: NegotiationState): void {
    this.#state = nextState
    this.#isPostponed = false

    const connection = this.#connection
    if (connection === undefined) {
      return
    }

    this.#connection = undefined
    this.#markClosed(connection.id)
    this.#emit({ kind: 'destroy', connection: connection.id })
  }

  #markClosed(id: number): void {
    this.#closedIds = [...this.#closedIds, id].slice(-CLOSED_IDS_MAX)
  }

  #onWake(connection: Connection | undefined, nowMs: number): void {
    if (connection === undefined) {
      const state = this.#state
      if (state.kind === 'failed' && nowMs >= state.retryAtMs) {
        this.#beginAttempt(nowMs)
      }

      return
    }

    if (hasPassed(connection.deadlineMs, nowMs)) {
      // The attempt or the ICE restart has run out of time.
      if (this.#isOpen) {
        this.#failedWhileOpenAtMs = nowMs
      }

      const isWorking = this.#isOpen && !connection.isSilent && !connection.isDisconnected
      if (!isWorking) {
        return this.#fail(connection.hasPeerDescription ? 'no-path' : 'no-answer', nowMs)
      }

      // The restart has failed, but the old path still works. The browser lets the next offer
      // replace the one that the peer has not answered.
      connection.deadlineMs = undefined
      connection.signals.endOffer()
    }

    if (hasPassed(connection.signals.candidatesDueAtMs, nowMs)) {
      connection.signals.sendCandidates(nowMs)
    }

    if (hasPassed(connection.restartAtMs, nowMs)) {
      this.#restartIce(connection, nowMs)
    }

    if (hasPassed(connection.signals.resendAtMs, nowMs)) {
      connection.signals.resendAll(nowMs)
    }
  }

  // ---- signals from the peer --------------------------------------------------------------------

  #onSignal(frame: SignalFrame, nowMs: number): void {
    if (frame.kind === 'offer') {
      return this.#onOffer(frame, nowMs)
    }

    // Only an offer can be about another connection than the current one.
    const connection = this.#connection
    if (connection?.id !== frame.connection) {
      return this.#dropStale()
    }

    switch (frame.kind) {
      case 'answer':
        if (!connection.signals.isOffering || connection.signals.round !== frame.round) {
          return this.#dropStale()
        }

        connection.signals.endOffer()
        connection.hasPeerDescription = true
        return this.#emit({ kind: 'acceptAnswer', connection: connection.id, sdp: frame.sdp })

      case 'candidates':
        return this.#emit({
          kind: 'addCandidates',
          connection: connection.id,
          candidates: frame.candidates,
        })

      case 'decline':
        return this.#endConnection({ kind: 'declined', reason: frame.reason })
    }
  }

  /** Answers an offer. An offer with a new connection id replaces our current connection. */
  #onOffer(offer: SignalOf<'offer'>, nowMs: number): void {
    if (this.#closedIds.includes(offer.connection)) {
      return this.#dropStale()
    }

    const connection = this.#connection
    if (connection?.id === offer.connection) {
      return this.#onFurtherOffer(connection, offer, nowMs)
    }

    // An offer that replaces an existing connection is never declined.
    const reason = connection === undefined ? this.#config.declineReason() : undefined
    if (reason !== undefined) {
      const frame = { kind: 'decline', connection: offer.connection, reason } as const
      return this.#emit({ kind: 'signal', frame })
    }

    // If both peers have started a connection, the impolite one keeps its own and ignores the
    // offer. The polite one goes on, and replaces its own.
    const haveOffersCrossed = connection !== undefined && !connection.hasPeerDescription
    if (haveOffersCrossed && !this.#config.polite) {
      this.#markClosed(offer.connection)
      return this.#dropStale()
    }

    const allowance = take(this.#offerBucket, OFFER_RATE, 1, nowMs)
    if (!allowance.ok) {
      return this.#emit({ kind: 'drop', reason: 'rate-limited' })
    }

    this.#offerBucket = allowance.paidUntilMs

    const replacement = this.#createConnection(offer.connection, nowMs)
    this.#acceptOffer(replacement, offer)
  }

  /**
   * Handles another offer for the current connection. It is either a duplicate, an ICE restart, or
   * an offer that was sent at the same time as ours.
   */
  #onFurtherOffer(connection: Connection, offer: SignalOf<'offer'>, nowMs: number): void {
    const { signals } = connection
    if (signals.isAnswerRound(offer.round)) {
      return signals.resendAnswer(nowMs)
    }

    // An offer must begin a new round, unless it has crossed our own offer for the current round.
    // While our offer is unanswered, we accept the peer's only if we are the polite one.
    const { isOffering, round } = signals
    const isOutdated = isOffering ? offer.round < round : offer.round <= round
    const doesOurOfferWin = isOffering && !this.#config.polite
    if (isOutdated || doesOurOfferWin) {
      return this.#dropStale()
    }

    // An offer on an open connection is an ICE restart, which needs a deadline of its own.
    if (this.#isOpen) {
      connection.deadlineMs = nowMs + ATTEMPT_TIMEOUT_MS
    }

    this.#acceptOffer(connection, offer)
  }

  #acceptOffer(connection: Connection, offer: SignalOf<'offer'>): void {
    const { round, sdp } = offer

    connection.hasPeerDescription = true
    connection.signals.beginAnswer(round)
    this.#emit({ kind: 'acceptOffer', connection: connection.id, round, sdp })
  }

  #dropStale(): void {
    this.#emit({ kind: 'drop', reason: 'stale' })
  }

  #emit(effect: NegotiationEffect): void {
    this.#effects.push(effect)
  }
}

/** Cancels a planned ICE restart. One whose offer is still unanswered keeps its deadline. */
function markWorking(connection: Connection): void {
  connection.isSilent = false
  connection.isDisconnected = false
  connection.restartAtMs = undefined

  if (!connection.signals.isOffering) {
    connection.deadlineMs = undefined
  }
}
