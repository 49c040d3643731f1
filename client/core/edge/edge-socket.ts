// Makes the connection attempts of a socket to the edge. A state machine decides when to connect,
// retry and give up (protocol/core/reconnecting-socket/). This class carries that out, reports the
// socket's events back, and remembers why the last attempt failed, for error messages.
//
// An attempt has three steps, and `onLost` or `stop` can end it at any of them:
//
// 1. `#obtainCredentials` gets the pass and the token.
// 2. `open` opens a WebSocket, or an HTTP tunnel if the network blocks WebSockets.
// 3. `onAccepted` records that the edge has welcomed the socket. From then on, we renew its lease
//    whenever a closed edge asks us to.

import { isTemporaryError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { SocketEffect, SocketInput } from '../../../protocol/core/reconnecting-socket/types.ts'
import {
  CLOSE_ABNORMAL,
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  REFUSAL,
  RENEW_LEASE_PREFIX,
} from '../../../protocol/core/wire/frame-registry.ts'
import { asLoadError, loadCode } from '../base/lazy-code.ts'
import type { Edge } from './edge.ts'
import type { Edges } from './edges.ts'
import { errorForCloseCode, errorForEndReason, type FailedOutcome } from './socket-error.ts'
import type { TunnelSocket } from './tunnel.ts'

export type EdgeSocketInput =
  | SocketInput
  | {
      readonly kind: 'socketMessage'
      readonly socket: number
      readonly bytes: Uint8Array
    }

export type EdgeSocketEffect =
  | SocketEffect
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }

/**
 * Lets the owner delay the events of one socket. It must handle them all in their order, or else
 * give the socket up. `data` is a message, or the reason of the close event.
 */
export type SocketQueue = (data: Uint8Array | string, handle: () => void) => void
export type CreateSocketQueue = (giveUp: (cause: unknown) => void) => SocketQueue

const NO_QUEUE: SocketQueue = (_data, handle) => handle()

interface EdgeSocketOptions {
  readonly edges: Edges
  /** Relative to the edge's URL. */
  readonly path: string
  /** The room, topic or document that the token must cover, if any. */
  readonly scope: string | undefined
  /** Resolves to a pass, or to whatever else the route accepts in its place. */
  readonly getPass: (edge: Edge, signal: AbortSignal) => Promise<string>
  /** Pins the socket to this edge. By default, each attempt goes to the edge in use. */
  readonly edge?: Edge | undefined
  /** The route's own credentials, which each renewal of the socket's lease must present again. */
  readonly leaseHeaders?: Record<string, string> | undefined
  readonly dispatch: (input: EdgeSocketInput) => void
}

/** How far the current attempt has come. We need this only to say how it has failed. */
type Phase =
  /** It has no socket yet, because it is waiting for its credentials or has failed to get them. */
  | 'admitting'
  /** Nothing has come from the edge yet. */
  | 'opening'
  /** The edge has sent a message or a close code, which may be a refusal. */
  | 'answered'
  /** The machine has given up on the socket, for example because its pings went unanswered. */
  | 'abandoned'

export class EdgeSocket {
  /** The edge of the current attempt, or of the next one. Only this class changes it. */
  edge: Edge
  /** Set this before the first attempt. */
  createQueue: CreateSocketQueue | undefined
  #options: EdgeSocketOptions
  /**
   * Set if a feature, and not the application, has opened this socket. It is a name such as
   * `waypost/group`. Once the edge denies one socket of a kind, the others fail without trying.
   */
  readonly #backgroundKind: string | undefined
  #phase: Phase = 'admitting'
  #socket: WebSocket | TunnelSocket | undefined
  /** True from `onAccepted` until the socket is lost or stopped. */
  #isAccepted = false
  #hasEverBeenAccepted = false
  /** Cancels the request for credentials. Undefined once that request has succeeded. */
  #credentialsRequest: AbortController | undefined
  /** Cancels the pending renewal of the lease. */
  #leaseRenewal = new AbortController()
  /** Why the last attempt failed before it had a socket, or why its queue gave up. */
  #attemptError: unknown
  /** Why the edge closed the last socket, if it gave a reason. */
  #closeError: unknown

  constructor(options: EdgeSocketOptions) {
    this.#options = options
    this.edge = options.edge ?? options.edges.current
    this.#backgroundKind = getBackgroundKind(options)
  }

  /** The most likely reason why the socket is not connected: the error of the earliest step. */
  get cause(): unknown {
    const { client, infoError } = this.edge
    const isAwaitingToken = this.#credentialsRequest !== undefined
    const tokenError = isAwaitingToken ? client.tokens?.problem(this.#options.scope) : undefined
    return this.#attemptError ?? tokenError ?? this.#closeError ?? infoError
  }

  /** For a path that takes time to compute. Call this before the first attempt. */
  setPath(path: string): void {
    this.#options = { ...this.#options, path }
  }

  /** The edge explains a ban in a frame, which the socket's owner reads and passes on to us. */
  setBan(error: WaypostError): void {
    this.#closeError = error
  }

  /** Stores a new pass that the edge sent on this socket. */
  setPass(pass: string): void {
    this.edge.setPass(pass)
    this.#options.dispatch({ kind: 'pass', pass, renewAtMs: this.edge.renewAtMs })
  }

  perform(effect: EdgeSocketEffect): void {
    switch (effect.kind) {
      case 'obtainPass':
        void this.#obtainCredentials()
        return
      case 'passRefused':
        return this.edge.dropPass(effect.pass, effect.challenge)
      case 'closeSocket':
        return this.#close(effect.isLeaving ? CLOSE_NORMAL : CLOSE_RECONNECTING)
      case 'sendText':
        return this.#send(effect.text)
      case 'sendMessage':
        return this.#send(effect.message as Uint8Array<ArrayBuffer>)
    }
  }

  // ---- step 1: getting the credentials ----------------------------------------------------------

  /** Begins an attempt: gets a pass and a token, and reports `pass` or `noPass` to the machine. */
  async #obtainCredentials(): Promise<void> {
    const { edges, edge = edges.current, scope, getPass, dispatch } = this.#options
    this.edge = edge
    this.#phase = 'admitting'

    this.#credentialsRequest?.abort()
    this.#credentialsRequest = new AbortController()
    const { signal } = this.#credentialsRequest

    const kind = this.#backgroundKind
    const earlierDenial = kind === undefined ? undefined : edge.deniedWork.get(kind)

    try {
      // We may still be investigating why the last socket failed. Wait for the result, which may be
      // that we need a tunnel, or that the edge refuses us.
      await edges.getDiagnosis(edge)

      if (earlierDenial !== undefined) {
        throw earlierDenial
      }

      // `refresh` returns the token with the separating dot already in front.
      const [pass, dotAndToken = ''] = await Promise.all([
        getPass(edge, signal),
        edge.client.tokens?.refresh(scope, this),
      ])

      if (!signal.aborted) {
        this.#credentialsRequest = undefined
        this.#attemptError = undefined

        // The machine calls the credentials a pass, even if they include a token.
        dispatch({ kind: 'pass', pass: pass + dotAndToken, renewAtMs: edge.renewAtMs })
      }
    } catch (error) {
      if (!signal.aborted) {
        this.#attemptError = error
        const isPermanent = error === earlierDenial || this.#isPermanentFailure(error)
        dispatch({ kind: 'noPass', isPermanent })
      }
    }
  }

  /** Returns true if another request for credentials would fail in the same way. */
  #isPermanentFailure(error: unknown): boolean {
    // An unreachable edge or an exhausted quota may recover. Any other error would recur at the
    // same edge.
    if (isTemporaryError(error)) {
      return false
    }

    // Another edge may still admit us, unless the application itself has refused us a token. In
    // that case, the error is the very one that the token's provider has recorded as its `problem`.
    const { edges, scope } = this.#options
    const hasOtherEdges = edges.status !== undefined // A client with a single edge has no `status`.
    const isRefusedByApplication = error === edges.client.tokens?.problem(scope)
    return !hasOtherEdges || isRefusedByApplication
  }

  // ---- step 2: opening the socket ---------------------------------------------------------------

  /** Opens a socket, which the machine knows as `socketId`. The subprotocols carry the pass. */
  open(socketId: number, subprotocols: string[]): void {
    const url = this.edge.socketUrlOf(this.#options.path)
    this.#phase = 'opening'

    try {
      this.#socket =
        this.edge.tunnel?.open(url, subprotocols) ?? this.edge.openWebSocket(url, subprotocols)
    } catch (cause) {
      // The page forbids the socket, for example by its content security policy. We report that to
      // the machine as a failed connection.
      const problem = `could not open a WebSocket: ${cause}`
      this.#attemptError = new WaypostError('edge-unreachable', problem, { cause })
      queueMicrotask(() => this.#onClosed(socketId, { code: CLOSE_ABNORMAL, reason: '' }))
      return
    }

    this.#listen(this.#socket, socketId)
  }

  /** Reports the socket's events to the machine. */
  #listen(socket: WebSocket | TunnelSocket, socketId: number): void {
    const { dispatch } = this.#options

    const onMessage = (data: Uint8Array | string) => {
      this.#phase = 'answered'

      if (typeof data !== 'string') {
        return dispatch({ kind: 'socketMessage', socket: socketId, bytes: data })
      }

      dispatch({ kind: 'socketText', socket: socketId, text: data })

      if (data.startsWith(RENEW_LEASE_PREFIX) && this.#socket === socket) {
        void this.#planLeaseRenewal(socketId, data)
      }
    }

    const giveUp = (cause: unknown) => {
      if (this.#socket === socket) {
        const problem = `could not handle the edge's messages: ${cause}`
        this.#attemptError = new WaypostError('edge-unreachable', problem, { cause })
        this.#close(CLOSE_RECONNECTING)
        this.#onClosed(socketId, { code: CLOSE_RECONNECTING, reason: '' })
      }
    }
    const enqueue = this.createQueue?.(giveUp) ?? NO_QUEUE

    socket.binaryType = 'arraybuffer'
    socket.onclose = (event: CloseEvent) =>
      enqueue(event.reason, () => this.#onClosed(socketId, event))
    socket.onmessage = ({ data }: { readonly data: string | ArrayBuffer }) => {
      const message = typeof data === 'string' ? data : new Uint8Array(data)
      enqueue(message, () => onMessage(message))
    }
  }

  #onClosed(socketId: number, { code, reason }: { code: number; reason: string }): void {
    // For a ban, `setBan` has already stored a more detailed error.
    if (code !== CLOSE_CODE_BASE + REFUSAL.blacklisted) {
      this.#closeError = errorForCloseCode(this.edge.url, code, reason)
    }

    const isCodeFromEdge = code !== CLOSE_ABNORMAL
    if (isCodeFromEdge) {
      this.#phase = 'answered'
    }

    this.#options.dispatch({ kind: 'socketClosed', socket: socketId, code, reason })
  }

  // ---- step 3: using the socket -----------------------------------------------------------------

  /** Called when the edge has accepted the socket. */
  onAccepted(): void {
    const { edges } = this.#options
    const isFirstTime = !this.#hasEverBeenAccepted
    this.#hasEverBeenAccepted = true

    if (!this.#isAccepted) {
      this.#isAccepted = true
      edges.addSocket(this.edge)
    }

    this.#closeError = undefined
    this.edge.infoError = undefined

    // The edge has just admitted the user to one of the application's rooms or topics, so the user
    // may have signed in. Background work that was denied earlier may therefore try again.
    const isOfApplication = this.#backgroundKind === undefined
    if (isFirstTime && isOfApplication) {
      edges.forgetDenials()
    }
  }

  #send(message: Uint8Array<ArrayBuffer> | string): void {
    if (this.#socket?.readyState === WebSocket.OPEN) {
      this.#socket.send(message)
    }
  }

  /**
   * Handles the edge's notice of when to renew the lease, the text `renew LEASE_ID DELAY_MS`. It
   * replaces any earlier one.
   */
  async #planLeaseRenewal(socketId: number, notice: string): Promise<void> {
    const [, leaseId = '', delayText] = notice.split(' ')
    const delayMs = Number(delayText) || 0

    this.#leaseRenewal.abort()
    this.#leaseRenewal = new AbortController()

    // If the renewal is refused, close the socket at once. The attempt to reconnect then reports
    // the cause.
    const onRefused = () => {
      this.#close(CLOSE_REVOKED)
      this.#onClosed(socketId, { code: CLOSE_CODE_BASE + REFUSAL['lease-ended'], reason: '' })
    }

    const { signal } = this.#leaseRenewal
    const leasedSocket = { ...this.#options, edge: this.edge, signal, onRefused }

    // If the edge wants a renewal at once, the user's rights may have changed.
    if (delayMs === 0) {
      this.#options.edges.events.emit('accessInDoubt')
    }

    // The download is retried until this renewal is cancelled, so a failure needs no handling here.
    const isWanted = () => !signal.aborted
    const download = loadCode(() => import('./lease-renewal.ts'), { retryWhile: isWanted })
    const code = await download.catch(() => undefined)
    if (isWanted()) {
      code?.scheduleRenewal(leaseId, delayMs, leasedSocket)
    }
  }

  // ---- ending an attempt ------------------------------------------------------------------------

  /** Called when an attempt has failed, or an accepted socket has broken. */
  onLost(): void {
    const outcome = this.#describeFailure()
    this.#options.edges.loadError ??= asLoadError(this.cause)
    this.#markDisconnected({ wasLeft: false })
    this.#options.edges.recordOutcome(this.edge, outcome)
  }

  #describeFailure(): FailedOutcome {
    const isEdgeSilent = this.#phase === 'opening' || this.#phase === 'abandoned'

    // The socket was working. Then the edge stopped answering, or the socket closed.
    if (this.#isAccepted) {
      return isEdgeSilent ? 'silent' : 'lost'
    }

    // The socket never worked. A failure to get the credentials also counts as `refused`.
    return isEdgeSilent ? 'unanswered' : 'refused'
  }

  /**
   * Called when the machine gives up, in which case `reason` says why, or when the owner closes the
   * socket.
   */
  stop(reason?: string): void {
    this.#markDisconnected({ wasLeft: reason === undefined || reason === 'left' })
    this.#credentialsRequest?.abort()

    const { edges } = this.#options

    // A client with another wire version must close, or its locks would keep a newer tab from mail
    // and other shared work. An edge that we are not using may just be upgraded at another time.
    const isIncompatible = reason === 'version-mismatch' && this.edge === edges.current
    const isWrongUser = reason === 'identity-foreign'

    // We believe either only of an edge that the application has listed.
    if ((isIncompatible || isWrongUser) && edges.configured.includes(this.edge)) {
      const { url } = this.edge
      edges.events.emit('clientRefused', errorForEndReason(reason, url.href, undefined, url))
    }

    // Remember the denial, so that background work of the same kind does not keep trying.
    const kind = this.#backgroundKind
    const error = this.#closeError
    if (reason === 'not-allowed' && kind !== undefined && error instanceof WaypostError) {
      this.edge.deniedWork.set(kind, error)
    }
  }

  #markDisconnected({ wasLeft }: { wasLeft: boolean }): void {
    this.#leaseRenewal.abort()

    if (this.#isAccepted) {
      this.#isAccepted = false
      this.#options.edges.removeSocket(wasLeft)
    }
  }

  /** Closes the socket from our side, because the machine or a refused lease has ended it. */
  #close(code: number): void {
    if (this.#socket !== undefined) {
      this.edge.closeSocket(this.#socket, code)
    }

    this.#socket = undefined
    this.#phase = 'abandoned'
  }
}

/** Returns undefined for the application's own rooms and topics, which always get to try. */
function getBackgroundKind({ path, scope }: EdgeSocketOptions): string | undefined {
  if (scope === undefined) {
    return path
  }

  // The names of one feature's rooms all begin with `waypost/FEATURE`.
  return isReservedName(scope) ? scope.split('/', 2).join('/') : undefined
}
