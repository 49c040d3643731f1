// Makes the connection attempts of a socket to the edge. A state machine decides when to connect,
// retry and give up (protocol/core/reconnecting-socket/). This class carries that out, reports the
// socket's events back, and remembers why the last attempt failed, for error messages.
//
// An attempt has three steps, and `onLost` or `stop` can end it at any of them:
//
// 1. `#obtainPass` gets the edge's credential for this client (the *pass*), and the application's
//    credential for the user (the *token*).
// 2. `open` opens a WebSocket, or an HTTP tunnel if the network blocks WebSockets. The first
//    attempt may take over a socket that the page opened while it was loading (early-join.ts).
// 3. `onAccepted` records that the edge has welcomed the socket. An edge that checks users keeps
//    it open for a limited time (a *lease*), which we renew when the edge asks us to.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { SocketEffect, SocketInput } from '../../../protocol/core/reconnecting-socket/types.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  REFUSAL,
  RENEW_LEASE_PREFIX,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { EarlyJoin, EarlySocket } from './early-join.ts'
import { type Edge, loadRequests } from './edge.ts'
import type { Edges } from './edges.ts'
import { closeError, type SocketOutcome } from './socket-error.ts'
import type { TunnelSocket } from './tunnel-socket.ts'

export type EdgeSocketInput =
  | SocketInput
  | {
      readonly kind: 'socketMessage'
      readonly socket: number
      readonly bytes: Uint8Array
      readonly receivedAtMs?: number | undefined
    }

export type EdgeSocketEffect =
  | SocketEffect
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }

export interface EdgeSocketOptions {
  readonly edges: Edges
  /** Pins the socket to this edge. By default, each attempt goes to the edge in use. */
  readonly edge?: Edge | undefined
  /** Relative to the edge's URL. */
  readonly path: string
  /** The room or topic that the socket joins, if any. The token is requested for this name. */
  readonly room?: string | undefined
  /** The route's own credentials, which each renewal of the socket's lease must present again. */
  readonly leaseHeaders?: Record<string, string> | undefined
  /** True if the route has no join frame, and so cannot issue a first pass during the upgrade. */
  readonly needsPass?: boolean
  /** The first attempt, if the page's first script has begun it. */
  readonly earlyJoin?: EarlyJoin | undefined
  readonly dispatch: (input: EdgeSocketInput) => void
}

interface SocketMessage {
  readonly data: string | ArrayBuffer
  /** Set if the message was buffered. */
  readonly receivedAtMs?: number
}

/** The WebSocket close code for a connection that broke or could not be opened. */
const CLOSE_ABNORMAL = 1006

export class EdgeSocket {
  /** The edge of the current attempt, or of the next one. Only this class changes it. */
  edge: Edge
  readonly #options: EdgeSocketOptions
  /** Why the last attempt failed to obtain a pass or a token. */
  #admissionError: unknown
  /** Why the edge closed the last socket, if it gave a reason. */
  #closeError: unknown
  /** Cancels the request for a pass and a token. Undefined once that request has succeeded. */
  #admission: AbortController | undefined
  /** Cancels the pending renewal of the lease. */
  #leaseRenewal = new AbortController()
  #socket: WebSocket | TunnelSocket | undefined
  /** `new` until the edge first accepts a socket. */
  #state: 'new' | 'connected' | 'disconnected' = 'new'
  /** True until the edge responds to the newest socket, and again if we give up on that socket. */
  #isSilent = false
  #isFirstSocket = true
  /** This socket's key in `edge.denials`. Undefined if it is the application's own. */
  readonly #denialKey: string | undefined

  constructor(options: EdgeSocketOptions) {
    this.#options = options
    this.edge = options.edge ?? options.edges.current
    this.#denialKey = toDenialKey(options)
  }

  /** The most likely reason why the socket is not connected. */
  get cause(): unknown {
    const { edge } = this
    // A problem with `token()` matters only while we are still waiting for the token.
    const tokenProblem = this.#admission && edge.client.tokens?.problem(this.#options.room)
    return this.#admissionError ?? tokenProblem ?? this.#closeError ?? edge.problem
  }

  /** The edge explains a ban in a frame, which the socket's owner reads and passes on to us. */
  setBan(error: WaypostError): void {
    this.#closeError = error
  }

  /** Opens a socket, which the machine knows as `socketId`. The subprotocols carry the pass. */
  open(socketId: number, subprotocols: string[]): void {
    const { path, earlyJoin, dispatch } = this.#options
    const url = this.edge.socketAddress(path)

    // If we cannot take over the early socket, its request may still reach the room and displace
    // our new socket. We tell the machine to expect that.
    const early = earlyJoin?.adopt(this.edge, subprotocols)
    if (earlyJoin !== undefined && early === undefined && this.#isFirstSocket) {
      dispatch({ kind: 'preceded' })
    }

    this.#isFirstSocket = false
    this.#isSilent = true

    try {
      this.#socket =
        early?.socket ??
        this.edge.tunnel?.open(url, subprotocols) ??
        this.edge.openWebSocket(url, subprotocols)
    } catch (cause) {
      // The page forbids the socket, for example by its content security policy. We report that to
      // the machine as a failed connection.
      const problem = `could not open a WebSocket: ${cause}`
      this.#admissionError = new WaypostError('edge-unreachable', problem, { cause })
      queueMicrotask(() => this.#onClosed(socketId, { code: CLOSE_ABNORMAL, reason: '' }))
      return
    }

    this.#listen(this.#socket, socketId, early)
  }

  /** Reports the socket's events to the machine, starting with those that `early` has buffered. */
  #listen(socket: WebSocket | TunnelSocket, socketId: number, early?: EarlySocket): void {
    const { dispatch } = this.#options

    const onMessage = ({ data, receivedAtMs }: SocketMessage) => {
      this.#isSilent = false

      if (typeof data !== 'string') {
        const bytes = new Uint8Array(data)
        return dispatch({ kind: 'socketMessage', socket: socketId, bytes, receivedAtMs })
      }

      dispatch({ kind: 'socketText', socket: socketId, text: data })

      if (data.startsWith(RENEW_LEASE_PREFIX) && this.#socket === socket) {
        void this.#renewLease(socketId, data)
      }
    }

    socket.binaryType = 'arraybuffer'
    socket.onmessage = onMessage
    socket.onclose = (event: CloseEvent) => this.#onClosed(socketId, event)

    early?.messages.forEach(onMessage)
    if (early?.closeEvent !== undefined) {
      this.#onClosed(socketId, early.closeEvent)
    }
  }

  #onClosed(socketId: number, { code, reason }: { code: number; reason: string }): void {
    // For a ban, `setBan` has already stored a more detailed error.
    if (code !== CLOSE_CODE_BASE + REFUSAL.blacklisted) {
      this.#closeError = closeError(this.edge.url, code, reason)
    }

    const isCodeFromEdge = code !== CLOSE_ABNORMAL
    if (isCodeFromEdge) {
      this.#isSilent = false
    }

    this.#options.dispatch({ kind: 'socketClosed', socket: socketId, code, reason })
  }

  /** Handles the edge's message `renew ID DELAY_MS`, which replaces any earlier one. */
  async #renewLease(socketId: number, message: string): Promise<void> {
    // If the edge wants a renewal at once, the user's rights may have changed.
    const isImmediate = message.endsWith(' 0')
    if (isImmediate) {
      this.#options.edges.events.emit('accessInDoubt')
    }

    this.#leaseRenewal.abort()
    this.#leaseRenewal = new AbortController()

    const { signal } = this.#leaseRenewal

    // If the renewal is refused, close the socket at once. The attempt to reconnect then reports
    // the cause.
    const onRefused = () => {
      this.#close(CLOSE_REVOKED)
      this.#onClosed(socketId, { code: CLOSE_CODE_BASE + REFUSAL['lease-ended'], reason: '' })
    }

    // The code that renews leases loads on demand. Its download is retried until this renewal is
    // cancelled, so a failure needs no handling here.
    const requests = await loadRequests({ retryWhile: () => !signal.aborted }).catch(
      () => undefined,
    )
    if (!signal.aborted) {
      requests?.scheduleRenewal(message, { ...this.#options, edge: this.edge, signal, onRefused })
    }
  }

  perform(effect: EdgeSocketEffect): void {
    switch (effect.kind) {
      case 'obtainPass':
        this.#obtainPass()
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

  /** Called when the edge has accepted the socket. */
  onAccepted(): void {
    const { edges } = this.#options
    const previously = this.#state
    this.#state = 'connected'

    if (previously !== 'connected') {
      edges.addSocket()
    }

    this.#closeError = undefined
    this.edge.problem = undefined

    // The edge has just admitted the user to one of the application's rooms or topics, so the user
    // may have signed in. Background work that was refused earlier may therefore try again.
    const isOfApplication = this.#denialKey === undefined
    if (previously === 'new' && isOfApplication) {
      edges.forgetRefusal()
    }

    edges.recordOutcome(this.edge, 'accepted')
  }

  /** Called when an attempt has failed, or an accepted socket has broken. */
  onLost(): void {
    const outcome = this.#describeFailure()
    this.#markDisconnected()
    this.#options.edges.recordOutcome(this.edge, outcome)
  }

  #describeFailure(): SocketOutcome {
    if (this.#state === 'connected') {
      return this.#isSilent ? 'silent' : 'lost'
    }

    return this.#isSilent ? 'unanswered' : 'refused'
  }

  /** Stores a new pass that the edge sent on this socket. */
  setPass(pass: string): void {
    this.edge.setPass(pass)
    this.#options.dispatch({ kind: 'pass', pass, renewAtMs: this.edge.renewAtMs })
  }

  /**
   * Called when the machine gives up, in which case `reason` says why, or when the owner closes the
   * socket.
   */
  stop(reason?: string): void {
    this.#markDisconnected()
    this.#admission?.abort()
    this.#options.earlyJoin?.abandon()

    const { edges } = this.#options

    // The token is for another user than the one who owns this identity. We believe that only of an
    // edge that the application has listed.
    if (reason === 'identity-foreign' && edges.configured.includes(this.edge)) {
      edges.events.emit('wrongUser')
    }

    // Remember the denial, so that background work of the same kind does not keep trying.
    const key = this.#denialKey
    const error = this.#closeError
    if (reason === 'not-allowed' && key !== undefined && error instanceof WaypostError) {
      this.edge.denials.set(key, error)
    }
  }

  #markDisconnected(): void {
    this.#leaseRenewal.abort()

    if (this.#state === 'connected') {
      this.#state = 'disconnected'
      this.#options.edges.removeSocket()
    }
  }

  /** Begins an attempt: gets a pass and a token, and reports `pass` or `noPass` to the machine. */
  async #obtainPass(): Promise<void> {
    const { edges, edge = edges.current, room, needsPass, earlyJoin, dispatch } = this.#options
    this.#admission?.abort()
    this.#admission = new AbortController()

    const { signal } = this.#admission
    this.edge = edge
    this.#isSilent = false

    const denial = this.#denialKey === undefined ? undefined : edge.denials.get(this.#denialKey)
    try {
      // We may still be investigating why the last socket failed. Wait for the result, which may be
      // that we need a tunnel, or that the edge refuses us.
      await edges.getDiagnosis(edge)

      if (denial !== undefined) {
        throw denial
      }

      const canUseEarlyPass = earlyJoin?.edge === edge && !earlyJoin.isOver
      // If we have no pass yet, passing `room` gets us a signed pass request instead, which the
      // room's route accepts in its place. That saves an HTTP request.
      const passOptions = needsPass ? { signal } : { room, signal }
      // The token's provider recognises a socket's retries by this object.
      const socketKey = earlyJoin ?? this
      const pass = canUseEarlyPass
        ? await earlyJoin.pass
        : await edge.passWithToken(passOptions, room, socketKey)

      if (signal.aborted) {
        return
      }

      this.#admission = undefined
      this.#admissionError = undefined
      dispatch({ kind: 'pass', pass, renewAtMs: edge.renewAtMs })
    } catch (error) {
      earlyJoin?.abandon()

      if (signal.aborted) {
        return
      }

      this.#admissionError = error
      dispatch({ kind: 'noPass', isPermanent: error === denial || this.#isPermanent(error) })
    }
  }

  /** Returns true if another attempt to obtain a pass and a token would fail in the same way. */
  #isPermanent(error: unknown): boolean {
    // Network failures have the code `edge-unreachable`. Other exceptions, such as those from
    // WebCrypto, would recur on every retry.
    if (error instanceof WaypostError && ['edge-unreachable', 'quota'].includes(error.code)) {
      return false
    }

    // Another edge may admit a client that this edge refuses, but failover cannot help if the
    // application itself refuses the user.
    const { edges, room } = this.#options
    const hasOtherEdges = edges.status !== undefined
    const isRefusedByApplication = error === this.edge.client.tokens?.problem(room)
    return !hasOtherEdges || isRefusedByApplication
  }

  #send(message: Uint8Array<ArrayBuffer> | string): void {
    if (this.#socket?.readyState === WebSocket.OPEN) {
      this.#socket.send(message)
    }
  }

  /**
   * Closes a socket that the machine has abandoned. The machine ignores any later events from that
   * socket.
   */
  #close(code: number): void {
    if (this.#socket !== undefined) {
      this.edge.closeSocket(this.#socket, code)
    }

    this.#socket = undefined
    this.#isSilent = true
  }
}

/**
 * Features open sockets in the background. If the edge denies access to one, the others with the
 * same key fail without trying. The application's own rooms and topics always get to try.
 */
function toDenialKey({ path, room }: EdgeSocketOptions): string | undefined {
  if (room === undefined) {
    return path
  }

  // The names of one feature's rooms all begin with `waypost/FEATURE`.
  return isReservedName(room) ? room.split('/', 2).join('/') : undefined
}
