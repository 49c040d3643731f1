// Decides how one end of a call negotiates with the other: which signals count, who gives way when
// offers collide, and how a lost path or a lost signal is repaired. Its host,
// client/features/media/call.ts, owns the RTCPeerConnection.
//
// Both sides may change their streams at any time. If two offers collide, the *polite* side gives
// up its own (W3C WebRTC, "perfect negotiation").
//
// Changes to a connection are asynchronous and must not overlap. So the machine queues its work,
// starts one *operation* at a time, and waits for the input `operationSettled`.
//
// A call can end on one side while the other still has it, because a peer that has lost the edge is
// removed from the room without knowing it. Its old connection cannot negotiate with our new one.
// So each side numbers its calls, and puts the number into its signals.
//
// A side that cannot tell whether its offer has arrived sends it again. Offers are numbered too, so
// that neither an offer nor its answer is applied twice.

import type { Description, ListedStream, Signal, SignalContent } from './signals.ts'

/** What the host reads from its RTCPeerConnection before each input. */
export interface ConnectionSnapshot {
  /** As in WebRTC. The machine looks for `stable` and `have-local-offer`. */
  readonly signalingState: string
  /** As in WebRTC. The machine looks for `connecting`, `connected`, `disconnected` and `failed`. */
  readonly connectionState: string
  readonly hasRemoteDescription: boolean
}

/** `Outgoing` is the host's description of what to send, which the machine only passes back. */
export type CallInput<Outgoing> =
  /** The host has created its connection, or has failed to. No operation starts before this. */
  | { readonly kind: 'openingSettled' }
  /** The current operation has ended, successfully or not. */
  | { readonly kind: 'operationSettled' }
  | { readonly kind: 'signal'; readonly signal: Signal }
  | { readonly kind: 'streamsChanged'; readonly outgoing: Outgoing }
  | { readonly kind: 'negotiationNeeded' }
  /** The effect `offer` has ended, successfully or not. */
  | { readonly kind: 'offerSettled' }
  | { readonly kind: 'connectionStateChanged' }
  | { readonly kind: 'networkChanged' }
  /** Repeats for as long as a call with streams has no path. */
  | { readonly kind: 'stillBlocked'; readonly usesTurn: boolean }
  /** The link that carries the signals works again. Those sent in the meantime are lost. */
  | { readonly kind: 'linkRestored' }

/** An asynchronous change to the connection. */
export type CallOperation<Outgoing> =
  | { readonly kind: 'updateTracks'; readonly outgoing: Outgoing }
  /** `mayFail` means that the candidate may belong to an offer that we have ignored. */
  | { readonly kind: 'addCandidate'; readonly candidate: object; readonly mayFail: boolean }
  | ({ readonly kind: 'acceptAnswer' } & RemoteDescription)
  | ({ readonly kind: 'answer'; readonly needsNewConnection: boolean } & RemoteDescription)
  /** Send our answer to their last offer again, and then our unanswered offer, if there are any. */
  | { readonly kind: 'resendDescriptions' }
  /** Renew the TURN credentials, and then restart ICE. */
  | { readonly kind: 'restartIce' }
  /** Renew the TURN credentials, and then ask the other side to restart ICE. */
  | { readonly kind: 'requestIceRestart' }

export interface RemoteDescription {
  readonly description: Description
  readonly theirStreams: readonly ListedStream[]
}

export type CallEffect<Outgoing> =
  | { readonly kind: 'start'; readonly operation: CallOperation<Outgoing> }
  /** Create an offer and send it. The browser orders this among the operations by itself. */
  | { readonly kind: 'offer' }
  /** Send an empty signal, so that the other side learns the number of this call. */
  | { readonly kind: 'introduce' }

/** Work that waits its turn. What it leads to depends on the connection's state at that time. */
type Task<Outgoing> =
  | Extract<CallInput<Outgoing>, { kind: 'signal' | 'streamsChanged' }>
  | { readonly kind: 'reconnectUnlessConnected' }
  | { readonly kind: 'resendDescriptions' }

export interface CallMachineOptions {
  /** Higher than the number of every earlier call of this endpoint. */
  readonly number: number
  /** True on exactly one side. */
  readonly isPolite: boolean
}

export class CallMachine<Outgoing> {
  readonly #ourCallNumber: number
  readonly #isPolite: boolean
  readonly #tasks: Task<Outgoing>[] = []
  #theirCallNumber: number | undefined
  /** The number of our latest offer. The first is 1. */
  #ourOfferNumber = 0
  /** The number of the latest offer that we have answered. */
  #theirOfferNumber: number | undefined = 0
  #state: 'opening' | 'idle' | 'operating' = 'opening'
  #isOffering = false
  /** True if the other side's latest description was an offer that we ignored. */
  #hasIgnoredOffer = false

  constructor({ number, isPolite }: CallMachineOptions) {
    this.#ourCallNumber = number
    this.#isPolite = isPolite
  }

  /** `connection` is undefined if the host has none yet, or no longer. */
  receive(
    input: CallInput<Outgoing>,
    connection: ConnectionSnapshot | undefined,
  ): CallEffect<Outgoing>[] {
    const effects = this.#handle(input, connection)

    const operation = this.#takeOperation(connection)
    return operation === undefined ? effects : [...effects, { kind: 'start', operation }]
  }

  /** True if the other side has begun a new call, which needs a new machine and connection. */
  isSupersededBy({ from: senderCallNumber }: Signal): boolean {
    return this.#theirCallNumber !== undefined && senderCallNumber > this.#theirCallNumber
  }

  /** Adds the numbers of both calls, and of the offer, to a signal that we are about to send. */
  withNumbers(content: SignalContent): Signal {
    const signal = { ...content, from: this.#ourCallNumber, to: this.#theirCallNumber }
    if (content.description === undefined) {
      return signal
    }

    const isOffer = content.description.type === 'offer'
    return { ...signal, offerNumber: isOffer ? this.#ourOfferNumber : this.#theirOfferNumber }
  }

  #handle(
    input: CallInput<Outgoing>,
    connection: ConnectionSnapshot | undefined,
  ): CallEffect<Outgoing>[] {
    switch (input.kind) {
      case 'openingSettled':
      case 'operationSettled':
        this.#state = 'idle'
        return []

      case 'signal':
        return this.#receiveSignal(input.signal)

      case 'streamsChanged':
        this.#tasks.push(input)
        return []

      case 'negotiationNeeded':
        this.#isOffering = true
        this.#ourOfferNumber++
        return [{ kind: 'offer' }]

      case 'offerSettled':
        this.#isOffering = false
        return []

      case 'connectionStateChanged':
        this.#reconnectIfLost(connection)
        return []

      case 'networkChanged':
        // This hurries a call that has no path. One that is connected may well stay so, and
        // reconnects only when its state changes.
        this.#tasks.push({ kind: 'reconnectUnlessConnected' })
        return []

      case 'stillBlocked':
        // While its TURN server is down, a connection may have no candidates. Its state then never
        // changes, and the browser does not try that server again by itself.
        if (input.usesTurn && connection !== undefined && !isAttemptPending(connection)) {
          this.#tasks.push({ kind: 'reconnectUnlessConnected' })
        }

        return []

      case 'linkRestored':
        // Our offer or its answer may have been lost, and so may a request to restart ICE.
        if (connection?.signalingState === 'have-local-offer') {
          this.#tasks.push({ kind: 'resendDescriptions' })
        } else {
          this.#reconnectIfLost(connection)
        }

        return []
    }
  }

  #receiveSignal(signal: Signal): CallEffect<Outgoing>[] {
    const { from: senderCallNumber, to: receiverCallNumber } = signal
    const isForEndedCall =
      receiverCallNumber !== undefined && receiverCallNumber !== this.#ourCallNumber
    if (isForEndedCall) {
      return [{ kind: 'introduce' }]
    }

    this.#theirCallNumber ??= senderCallNumber
    this.#tasks.push({ kind: 'signal', signal })
    return []
  }

  #reconnectIfLost(connection: ConnectionSnapshot | undefined): void {
    const state = connection?.connectionState
    if (state === 'disconnected' || state === 'failed') {
      this.#tasks.push({ kind: 'reconnectUnlessConnected' })
    }
  }

  /** Works through the tasks until one of them needs an operation. */
  #takeOperation(connection: ConnectionSnapshot | undefined): CallOperation<Outgoing> | undefined {
    while (this.#state === 'idle') {
      const task = this.#tasks.shift()
      if (task === undefined) {
        break
      }

      // Without a connection, the call has failed to start or has ended, and tasks are discarded.
      const operation = connection && this.#chooseOperation(task, connection)
      if (operation !== undefined) {
        this.#state = 'operating'
        return operation
      }
    }

    return undefined
  }

  #chooseOperation(
    task: Task<Outgoing>,
    connection: ConnectionSnapshot,
  ): CallOperation<Outgoing> | undefined {
    switch (task.kind) {
      case 'streamsChanged':
        return { kind: 'updateTracks', outgoing: task.outgoing }

      case 'signal':
        return this.#chooseOperationForSignal(task.signal, connection)

      case 'resendDescriptions':
        return task

      case 'reconnectUnlessConnected':
        if (connection.connectionState === 'connected') {
          return undefined
        }

        // Both sides notice a broken path at the same time, so their offers would collide. After
        // the resulting rollback, Chromium can keep decoding video without passing it to the track.
        // So only one side restarts ICE.
        return this.#isPolite ? { kind: 'requestIceRestart' } : { kind: 'restartIce' }
    }
  }

  #chooseOperationForSignal(
    signal: Signal,
    connection: ConnectionSnapshot,
  ): CallOperation<Outgoing> | undefined {
    const { description, offerNumber, candidate, needsIceRestart } = signal
    const theirStreams = signal.streams ?? []

    if (needsIceRestart && !this.#isPolite) {
      return { kind: 'restartIce' }
    }

    if (candidate !== undefined) {
      return { kind: 'addCandidate', candidate, mayFail: this.#hasIgnoredOffer }
    }

    if (description === undefined) {
      return undefined
    }

    if (description.type !== 'offer') {
      const isAwaited =
        offerNumber === this.#ourOfferNumber && connection.signalingState === 'have-local-offer'
      if (!isAwaited) {
        return undefined
      }

      this.#hasIgnoredOffer = false
      return { kind: 'acceptAnswer', description, theirStreams }
    }

    // They have repeated their offer, so our answer may have been lost.
    if (offerNumber === this.#theirOfferNumber) {
      return { kind: 'resendDescriptions' }
    }

    const isCollision = this.#isOffering || connection.signalingState !== 'stable'
    this.#hasIgnoredOffer = isCollision && !this.#isPolite
    if (this.#hasIgnoredOffer) {
      // The polite side answers our offer instead.
      return undefined
    }

    this.#theirOfferNumber = offerNumber

    // Answering rolls back our own offer. In Chromium 156, a connection sometimes stays `new`
    // forever after its first offer was rolled back (2026-12-25), so we replace such a connection.
    const needsNewConnection = isCollision && !connection.hasRemoteDescription
    if (needsNewConnection) {
      this.#isOffering = false
    }

    return { kind: 'answer', description, theirStreams, needsNewConnection }
  }
}

/** True while the two sides are negotiating, or the browser is checking their candidates. */
function isAttemptPending({ signalingState, connectionState }: ConnectionSnapshot): boolean {
  return signalingState !== 'stable' || connectionState === 'connecting'
}
