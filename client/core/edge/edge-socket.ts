// Performs the effects of a reconnecting socket (protocol/core/reconnecting-socket/): obtains a
// pass and a token, opens a WebSocket or an HTTP tunnel, renews its lease, and reports its events
// back to the machine. It also remembers why the last attempt failed, for error messages.
//
// The machine decides when to connect, retry and give up. Each attempt passes through this class in
// the same order: `obtainPass`, then `open`, then `onAccepted` once the edge has welcomed the
// socket. `onLost` ends an attempt at any of these steps, and `stop` ends the final attempt.
//
// The *pass* is the edge's credential for this client, and the *token* is the application's
// credential for the user. A *lease* is the time for which the edge keeps a socket open
// without checking the user again. An *early socket* was opened before the core had loaded.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { SocketEffect, SocketInput } from '../../../protocol/core/reconnecting-socket/types.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  CLOSE_REVOKED,
  REFUSAL,
  RENEW_LEASE,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { EarlyJoin } from './early-join.ts'
import { type Edge, loadRequests } from './edge.ts'
import type { Edges } from './edges.ts'
import { closeError } from './socket-error.ts'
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
  /** Whether the edge has accepted the current socket, only an earlier one, or none so far. */
  #acceptedSocket: 'current' | 'earlier' | 'none' = 'none'
  /**
   * True if the newest socket has received neither a message nor a close code from the edge, or if
   * the machine has abandoned it. Diagnosis and failover use this to tell silence from a refusal.
   */
  #isSilent = false
  #isFirstSocket = true
  /**
   * Features open sockets in the background. If the edge denies access to one, we record that under
   * this key, so that others of its kind fail without trying. Undefined for a room or topic that
   * the application opened itself, which always gets to try.
   */
  readonly #denialKey: string | undefined

  constructor(options: EdgeSocketOptions) {
    this.#options = options
    this.edge = options.edge ?? options.edges.current

    // The rooms of one feature, whose names begin with `waypost/FEATURE`, share a key.
    const { path, room } = options
    if (room === undefined) {
      this.#denialKey = path
    } else if (isReservedName(room)) {
      this.#denialKey = room.split('/', 2).join('/')
    }
  }

  /** The most likely reason why the socket is not connected. */
  get cause(): unknown {
    const { edge } = this
    // A problem with `token()` matters only while we are still waiting for the token.
    const tokenProblem = this.#admission && edge.client.tokens?.problem(this.#options.room)
    return this.#admissionError ?? tokenProblem ?? this.#closeError ?? edge.problem
  }

  /**
   * Lets the socket's owner record why the socket is closing, if the edge sent the reason in a
   * frame.
   */
  set cause(error: unknown) {
    this.#closeError = error
  }

  /** Opens a socket, which the machine knows as `socketId`. The subprotocols carry the pass. */
  open(socketId: number, subprotocols: string[]): void {
    const { path, earlyJoin, dispatch } = this.#options
    const url = this.edge.socketAddress(path)

    // Take over the early socket if it has made the same request. If we cannot, its request may
    // still reach the room, and the edge would then close our new socket as superseded. `preceded`
    // tells the machine to expect that.
    const early = earlyJoin?.adopt(this.edge, subprotocols)
    if (earlyJoin !== undefined && early === undefined && this.#isFirstSocket) {
      dispatch({ kind: 'preceded' })
    }

    this.#isFirstSocket = false
    this.#isSilent = true

    try {
      // Prefer the early socket. Otherwise, use the tunnel if the network blocks WebSockets.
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

    const opened = this.#socket
    this.#socket.binaryType = 'arraybuffer'

    const onMessage = (data: string | ArrayBuffer, receivedAtMs?: number) => {
      this.#isSilent = false

      if (typeof data !== 'string') {
        const bytes = new Uint8Array(data)
        return dispatch({ kind: 'socketMessage', socket: socketId, bytes, receivedAtMs })
      }

      dispatch({ kind: 'socketText', socket: socketId, text: data })

      if (data.startsWith(RENEW_LEASE) && this.#socket === opened) {
        void this.#renewLease(socketId, data)
      }
    }

    this.#socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => onMessage(data)
    this.#socket.onclose = (event: CloseEvent) => this.#onClosed(socketId, event)

    // Replay what the early socket has received so far.
    for (const { data, receivedAtMs } of early?.messages ?? []) {
      onMessage(data, receivedAtMs)
    }

    if (early?.closeEvent !== undefined) {
      this.#onClosed(socketId, early.closeEvent)
    }
  }

  #onClosed(socketId: number, { code, reason }: { code: number; reason: string }): void {
    // Before the edge closes a banned client's socket, it sends the details in a frame. The
    // socket's owner has stored those as our `cause`, so we must not overwrite it.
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
    const [, , delayMs] = message.split(' ')

    // If the edge wants a renewal at once, the user's rights may have changed.
    const isImmediate = Number(delayMs) === 0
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
    const previously = this.#acceptedSocket
    this.#acceptedSocket = 'current'

    if (previously !== 'current') {
      edges.countSocket(true)
    }

    this.#closeError = undefined
    this.edge.problem = undefined

    // The edge has just admitted the user to one of the application's rooms or topics, so the user
    // may have signed in. Background work that was refused earlier may therefore try again.
    const isOfApplication = this.#denialKey === undefined
    if (previously === 'none' && isOfApplication) {
      edges.forgetRefusal()
    }

    edges.recordOutcome(this.edge, 'accepted')
  }

  /** Called when an attempt has failed, or an accepted socket has broken. */
  onLost(): void {
    const outcome = this.#acceptedSocket === 'current' ? 'lost' : 'refused'
    this.#markDisconnected()
    this.#options.edges.recordOutcome(this.edge, outcome, this.#isSilent)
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

    if (this.#acceptedSocket !== 'current') {
      return
    }

    this.#acceptedSocket = 'earlier'
    this.#options.edges.countSocket(false)
  }

  /** Begins an attempt: gets a pass and a token, and reports `pass` or `noPass` to the machine. */
  async #obtainPass(): Promise<void> {
    const { edges, edge = edges.current, room, needsPass, earlyJoin, dispatch } = this.#options
    this.#admission?.abort()
    this.#admission = new AbortController()

    const { signal } = this.#admission
    this.edge = edge
    this.#isSilent = false

    const denial = edge.denials.get(this.#denialKey ?? '') // No entry has an empty key.
    try {
      // We may still be investigating why the last socket failed. Wait for the result, which may be
      // that we need a tunnel, or that the edge refuses us.
      await edge.diagnosis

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
