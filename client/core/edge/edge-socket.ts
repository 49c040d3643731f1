// Performs the effects of a reconnecting socket (protocol/core/reconnecting-socket/): obtains a pass and a token, opens a WebSocket or an
// HTTP tunnel, renews its lease, and reports its events back to the machine. It also remembers why the last attempt failed, for error
// messages.

import { nameOf } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import type {
  SocketEffect,
  SocketInput,
} from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_RECONNECTING,
  REFUSAL,
  RENEW_LEASE,
} from '../../../protocol/core/wire/frame-registry.ts'
import { loadPersistently } from '../base/lazy-code.ts'
import type { Edge } from './edge.ts'
import type { Edges } from './edges.ts'
import type { TunnelSocket } from './tunnel-socket.ts'

export type EdgeSocketInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }

export type EdgeSocketEffect =
  | SocketEffect
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }

export interface EdgeSocketOptions {
  readonly edges: Edges
  /** Pins the socket to this edge. By default, each attempt goes to the edge in use. */
  readonly edge?: Edge | undefined
  /** Relative to the edge's URL. */
  readonly path: string
  /** Set for sockets that join this room. */
  readonly room?: string | undefined
  readonly dispatch: (input: EdgeSocketInput) => void
}

const NORMAL = 1000
/** The WebSocket close code for a connection that broke or could not be opened. */
const ABNORMAL = 1006

export class EdgeSocket {
  /** The edge of the current attempt, or of the next one. */
  edge: Edge
  readonly #options: EdgeSocketOptions
  /** Why the last attempt failed to obtain a pass or a token. */
  #admissionError: unknown
  /** Why the edge closed the last socket, if it gave a reason. */
  #closeError: unknown
  #asking = new AbortController()
  #renewing = new AbortController()
  #socket: WebSocket | TunnelSocket | undefined
  /** True until the newest socket receives a message or a close code, and again once the machine has abandoned that socket. */
  #isSilent = false
  #isAccepted = false
  #isAdmitting = false
  #wasAccepted = false
  /** True if the edge has refused an expired token since it last accepted a socket. */
  #wasExpired = false
  /** This socket's key in `Edge.rejections`. Undefined for a room or topic that the application opened itself. */
  readonly #work: string | undefined

  constructor(options: EdgeSocketOptions) {
    this.#options = options
    this.edge = options.edge ?? options.edges.current
    const { path, room } = options
    if (room === undefined) this.#work = path
    else if (isReservedName(room)) this.#work = room.split('/', 2).join('/')
  }

  /** The most likely reason why the socket is not connected. */
  get cause(): unknown {
    const { edge } = this
    const tokenProblem = this.#isAdmitting ? edge.client.tokens?.problem(this.#options.room) : undefined
    return this.#admissionError ?? tokenProblem ?? this.#closeError ?? edge.problem
  }

  /** Lets the socket's owner record a reason that it received in a frame before the socket closed. */
  set cause(error: unknown) {
    this.#closeError = error
  }

  /** Opens a socket. `offered` lists the WebSocket subprotocols, which carry the hello and the pass. */
  open(socket: number, offered: string[]): void {
    const { path, dispatch } = this.#options
    const url = this.edge.address(path)
    url.protocol = url.protocol === 'https:' ? 'wss:' : 'ws:'
    const closed = ({ code, reason }: { code: number; reason: string }) => {
      // A token can expire on its way to the edge. The refusal is final only if the next token has expired too.
      if (reason.includes(' has expired') && code === CLOSE_CODE_BASE + REFUSAL['not-allowed']) {
        this.#wasExpired = !this.#wasExpired
        if (this.#wasExpired) code = CLOSE_CODE_BASE + REFUSAL['lease-ended']
      }
      if (code !== CLOSE_CODE_BASE + REFUSAL.blacklisted)
        this.#closeError = closeError(this.edge, code, reason)
      if (
        this.#work !== undefined &&
        code === CLOSE_CODE_BASE + REFUSAL['not-allowed'] &&
        this.#closeError instanceof WaypostError
      )
        this.edge.rejections.set(this.#work, this.#closeError)
      this.#isSilent &&= code === ABNORMAL
      dispatch({ kind: 'socketClosed', socket, code, reason })
    }
    this.#isSilent = true
    try {
      this.#socket = this.edge.tunnel?.(url, offered) ?? this.edge.openWebSocket(url, offered)
    } catch (cause) {
      // The page forbids the socket, for example by its content security policy. To the machine, this looks like an edge that does not
      // answer.
      this.#admissionError = new WaypostError('edge-unreachable', `no WebSocket opens: ${cause}`, { cause })
      queueMicrotask(() => closed({ code: ABNORMAL, reason: '' }))
      return
    }
    const opened = this.#socket
    this.#socket.binaryType = 'arraybuffer'
    this.#socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
      this.#isSilent = false
      if (typeof data !== 'string')
        return dispatch({ kind: 'socketMessage', socket, bytes: new Uint8Array(data) })
      dispatch({ kind: 'socketText', socket, text: data })
      if (data.startsWith(RENEW_LEASE) && this.#socket === opened) void this.#keepLease(data, closed)
    }
    this.#socket.onclose = closed
  }

  async #keepLease(
    message: string,
    closed: (event: { code: number; reason: string }) => void,
  ): Promise<void> {
    this.#renewing.abort()
    this.#renewing = new AbortController()
    const { signal } = this.#renewing
    // If the renewal is refused, close the socket at once. The attempt to reconnect then reports the cause.
    const refused = () => {
      this.#close(NORMAL)
      closed({ code: CLOSE_CODE_BASE + REFUSAL['lease-ended'], reason: '' })
    }
    const code = await loadPersistently(
      () => import('./edge-fetch.ts'),
      () => signal.aborted,
    )
    code?.scheduleRenewal(message, { ...this.#options, edge: this.edge, signal, refused })
  }

  perform(effect: EdgeSocketEffect): void {
    switch (effect.kind) {
      case 'obtainPass':
        return void this.#obtainPass()
      case 'passRefused':
        return this.edge.refused(effect.pass, effect.challenge)
      case 'closeSocket':
        return this.#close(effect.isLeaving ? NORMAL : CLOSE_RECONNECTING)
      case 'sendText':
        return this.#send(effect.text)
      case 'sendMessage':
        return this.#send(effect.message as Uint8Array<ArrayBuffer>)
    }
  }

  /** Called when the edge has accepted the socket, and when the socket is lost. */
  changed(isAccepted: boolean): void {
    const lost = this.#isAccepted ? 'lost' : 'refused'
    this.#setAccepted(isAccepted)
    if (isAccepted) this.#wasExpired = false
    else this.#renewing.abort()
    if (isAccepted) this.#closeError = this.edge.problem = undefined
    if (isAccepted && !this.#wasAccepted && this.#work === undefined) this.#options.edges.forgetRefusal()
    this.#wasAccepted ||= isAccepted
    this.#options.edges.socketEvent(this.edge, isAccepted ? 'accepted' : lost, this.#isSilent)
  }

  /** Stores a new pass that the edge sent on this socket. */
  renewed(pass: string): void {
    this.edge.renewed(pass)
    this.#options.dispatch({ kind: 'pass', pass, renewAtMs: this.edge.renewAtMs })
  }

  /** Stops the socket from reconnecting. */
  stop(): void {
    this.#setAccepted(false)
    this.#asking.abort()
    this.#renewing.abort()
  }

  #setAccepted(isAccepted: boolean): void {
    if (this.#isAccepted === isAccepted) return
    this.#isAccepted = isAccepted
    this.#options.edges.socketChanged(isAccepted)
  }

  async #obtainPass(): Promise<void> {
    const { edges, edge = edges.current, room, dispatch } = this.#options
    this.#asking.abort()
    this.#asking = new AbortController()
    const { signal } = this.#asking
    this.edge = edge
    this.#isSilent = false
    this.#isAdmitting = true
    const rejection = edge.rejections.get(this.#work ?? '')
    try {
      await edge.diagnosis
      if (rejection !== undefined) throw rejection
      const pass = (await Promise.all([edge.pass({ room, signal }), edge.client.tokens?.fresh(room)])).join(
        '',
      )
      if (signal.aborted) return
      this.#admissionError = undefined
      this.#isAdmitting = false
      dispatch({ kind: 'pass', pass, renewAtMs: edge.renewAtMs })
    } catch (error) {
      if (signal.aborted) return
      this.#admissionError = error
      // Network failures have the code `edge-unreachable`. Other exceptions, such as those from WebCrypto, would recur on every retry.
      const isTemporary = error instanceof WaypostError && ['edge-unreachable', 'quota'].includes(error.code)
      // Another edge may admit a client that this one refuses, but failover cannot help if the application itself refuses the user.
      const isFinal =
        error === rejection ||
        (!isTemporary && (!edges.status || error === edge.client.tokens?.problem(room)))
      dispatch({ kind: 'noPass', forGood: isFinal })
    }
  }

  #send(message: Uint8Array<ArrayBuffer> | string): void {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(message)
  }

  /** Closes a socket that the machine has abandoned. The machine ignores its later events. */
  #close(code: number): void {
    if (this.#socket !== undefined) this.edge.closeSocket(this.#socket, code)
    this.#socket = undefined
    this.#isSilent = true
  }
}

function closeError({ url }: Edge, code: number, reason: string): WaypostError | undefined {
  const [, denial] = reason.split('not-allowed ')
  if (denial !== undefined) return new WaypostError('not-allowed', denial)
  const refusal = nameOf(REFUSAL, code - CLOSE_CODE_BASE)
  if (refusal === 'quota') return new WaypostError(refusal, reason.replace(' ', ': '))
  const hint = 'Try again later.'
  return (
    refusal &&
    new WaypostError('edge-unreachable', `${url.origin} closed the connection: ${refusal}`, { hint })
  )
}
