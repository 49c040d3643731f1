// A WebSocket to the edge that stays open for a feature. The feature reads and writes the frames.
// This class does everything else: it gets passes, pings, reconnects with backoff, and reacts to
// network changes and to failover.
//
// `#machine` decides when to connect, ping and retry, and `#transport` carries that out. The
// transport's events and the timer reach the machine through the queue `#inputs`, so that it is
// never interrupted in the middle of a decision.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { NEVER, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { ReconnectingSocket } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import type {
  SocketEffect,
  SocketEnd,
  SocketState,
} from '../../../protocol/core/reconnecting-socket/types.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PONG,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchNetwork } from '../base/platform.ts'
import type { Edge } from './edge.ts'
import { EdgeSocket, type EdgeSocketInput } from './edge-socket.ts'
import type { Edges } from './edges.ts'
import { obtainPass } from './pass-request.ts'
import { errorForEndReason } from './socket-error.ts'

export interface FeatureSocketOptions {
  /** Relative to the edge's URL, such as `v1/topics/news`. */
  readonly path: string
  /**
   * If set, the socket needs the same token and access as joining the room of this name. Topics use
   * this. Like a room, such a route can issue a first pass while the socket connects.
   */
  readonly room?: string
  /** For a shared document, the name that its token is requested for, in place of a room's. */
  readonly scope?: string | undefined
  /** Returns the subprotocols for a connection attempt. `defaults` are those of a room's join. */
  subprotocols?(pass: string, defaults: string[]): string[]
  /**
   * Set this if the subprotocols carry credentials of the feature. Each renewal of the socket's
   * lease must present them again, and does so in these headers.
   */
  readonly leaseHeaders?: Record<string, string>
  /**
   * Receives each binary message. Call `markAccepted` here as soon as a frame shows that the edge
   * has accepted the socket.
   */
  onMessage(bytes: Uint8Array): void
  /** Called before each ping. It may return a message to send along with the ping. */
  getPingMessage?(): Uint8Array | undefined
  /**
   * Called when the edge has answered the ping that we sent at `pingedAtMs`. Everything that the
   * edge sent before that time has arrived.
   */
  onPong?(pingedAtMs: number): void
  /**
   * Called shortly before the pass expires. If its protocol supports this, the feature requests a
   * new pass here, and calls `storePass` when the pass arrives.
   */
  requestPass?(): void
  /**
   * Called when the connection is lost or an attempt fails. The socket reconnects automatically.
   */
  onLost(): void
  /** Called when the edge has permanently refused the socket, which is now closed. */
  onEnd(error: WaypostError, reason: SocketEnd): void
}

type Input =
  | EdgeSocketInput
  | { readonly kind: 'wake' }
  | { readonly kind: 'reconnect' }
  | { readonly kind: 'sent'; readonly bytes: number }

/** The socket keeps trying even if the edge has never accepted it. */
const GIVE_UP_AFTER_MS = NEVER

export class FeatureSocket {
  readonly #options: FeatureSocketOptions
  readonly #transport: EdgeSocket
  readonly #machine: ReconnectingSocket
  readonly #inputs: MachineRunner<Input, never>
  readonly #stopWatching: (() => void)[]
  /** When each unanswered ping on the current connection was sent. */
  #pingsAtMs: number[] = []

  /** Without `edge`, the socket connects to whichever of `edges` the client currently uses. */
  constructor(edges: Edges, edge: Edge | undefined, options: FeatureSocketOptions) {
    const { path, room, scope, leaseHeaders } = options
    const dispatch = (input: Input) => this.#inputs.dispatch(input)

    this.#options = options
    this.#transport = new EdgeSocket({
      edges,
      edge,
      path,
      scope: room ?? scope,
      getPass: room === undefined ? obtainPass : (edge, signal) => edge.passForRoom(room, signal),
      leaseHeaders,
      dispatch,
    })
    this.#machine = this.#createMachine(edges)
    this.#inputs = this.#createInputQueue()
    this.#stopWatching = [watchNetwork(() => this.networkChanged())]

    // A socket that is not pinned to an edge moves when the client fails over.
    if (edge === undefined) {
      this.#stopWatching.push(edges.events.add('moved', () => dispatch({ kind: 'edgeSwitched' })))
    }
  }

  get state(): SocketState {
    return this.#machine.state
  }

  get isAccepted(): boolean {
    return this.state === 'joined'
  }

  /** The most likely reason why the socket is not connected. */
  get cause(): unknown {
    return this.#transport.cause
  }

  /**
   * Converts the reason into an error for the application. Pass the reason `'unreachable'` when a
   * caller has waited too long for the socket.
   */
  toError(reason: SocketEnd): WaypostError {
    const { room, path } = this.#options
    const name = room ?? path.slice(path.lastIndexOf('/') + 1)
    return errorForEndReason(reason, name, this.cause, this.#transport.edge.url)
  }

  /** Starts connecting. Later calls do nothing. */
  start(): void {
    this.#inputs.dispatch({ kind: 'start' })
  }

  /**
   * Marks the connection as working, and pings it at this interval from now on. `pass` is a new
   * pass, if the edge has sent one. Repeated calls on one connection do nothing.
   */
  markAccepted(pingIntervalMs: number, pass?: string): void {
    if (this.state !== 'connecting') {
      return
    }

    // This bypasses the queue, so that the feature can send as soon as this call returns.
    this.#machine.onJoined(pingIntervalMs, nowMs())
    this.#transport.onAccepted()

    if (pass) {
      this.storePass(pass)
    }
  }

  storePass(pass: string): void {
    this.#transport.setPass(pass)
  }

  /** Call this if a message on an accepted socket says that the edge is about to close it. */
  handleRefusal(code: number): void {
    const socketId = this.#acceptedSocketId
    if (socketId !== undefined) {
      this.#inputs.dispatch({
        kind: 'socketClosed',
        socket: socketId,
        code: CLOSE_CODE_BASE + code,
      })
    }
  }

  /**
   * Checks the connection now, or skips the backoff if the socket is disconnected. The socket does
   * this automatically when the browser reports a network change.
   */
  networkChanged(): void {
    this.#inputs.dispatch({ kind: 'networkChanged' })
  }

  /** Replaces a working connection with a new one. */
  reconnect(): void {
    this.#inputs.dispatch({ kind: 'reconnect' })
  }

  /**
   * Sends a message, or drops it if the edge has not accepted the socket. If the edge stays silent
   * after a message, an early ping checks whether the socket is dead. Pass `responseBytes` if the
   * response can be large.
   */
  send(message: Uint8Array, responseBytes = 0): void {
    const socketId = this.#acceptedSocketId
    if (socketId === undefined) {
      return
    }

    this.#transport.perform({ kind: 'sendMessage', socket: socketId, message })
    this.expectBytes(message.length + responseBytes)
  }

  /** Allows time for this much more traffic, which a pong cannot overtake. */
  expectBytes(bytes: number): void {
    this.#inputs.dispatch({ kind: 'sent', bytes })
  }

  close(): void {
    for (const stop of this.#stopWatching.splice(0)) {
      stop()
    }

    this.#inputs.stop()
    this.#machine.close()
    this.#transport.stop()
  }

  /** The machine numbers its connections. This is undefined unless the edge has accepted one. */
  get #acceptedSocketId(): number | undefined {
    return this.#machine.socket
  }

  #createMachine(edges: Edges): ReconnectingSocket {
    const options = this.#options

    return new ReconnectingSocket(Math.random, GIVE_UP_AFTER_MS, {
      emit: (effect) => this.#perform(effect),
      connect: (socketId, pass) => {
        const defaults = defaultSubprotocols(edges, pass)
        this.#pingsAtMs = []
        this.#transport.open(socketId, options.subprotocols?.(pass, defaults) ?? defaults)
      },
      renewPass: () => options.requestPass?.(),
      onLost: () => {
        this.#transport.onLost()
        options.onLost()
      },
      onEnded: (reason) => this.#onEnded(reason),
    })
  }

  /** The machine uses callbacks instead of effects, so we need only a runner's queue and timer. */
  #createInputQueue(): MachineRunner<Input, never> {
    const machine = this.#machine
    const machineWithoutEffects = {
      receive: (input: Input, atMs: number) => {
        this.#handleInput(input, atMs)
        return []
      },
      get wakeAtMs() {
        return machine.wakeAtMs === NEVER ? undefined : machine.wakeAtMs
      },
    }

    return new MachineRunner<Input, never>(machineWithoutEffects, () => {})
  }

  #handleInput(input: Input, atMs: number): void {
    const machine = this.#machine

    switch (input.kind) {
      case 'wake':
        return machine.wake(atMs)

      case 'reconnect':
        if (this.isAccepted) {
          machine.reconnect(atMs)
        }
        return

      case 'sent':
        if (this.isAccepted) {
          machine.onSent(input.bytes, atMs)
        }
        return

      case 'socketMessage':
        // `markAlive` returns false for a late message from a socket that has been replaced.
        if (machine.markAlive(input.socket)) {
          this.#options.onMessage(input.bytes)
        }
        return

      case 'socketText':
        if (input.text === KEEP_ALIVE_PONG && input.socket === this.#acceptedSocketId) {
          this.#onPong()
        }
        return machine.receive(input, atMs)

      default:
        return machine.receive(input, atMs)
    }
  }

  #perform(effect: SocketEffect): void {
    // The only text that the machine sends is a ping.
    if (effect.kind === 'sendText') {
      this.#pingsAtMs.push(nowMs())

      const message = this.#options.getPingMessage?.()
      if (message) {
        this.#transport.perform({ kind: 'sendMessage', socket: effect.socket, message })
      }
    }

    this.#transport.perform(effect)
  }

  #onEnded(reason: SocketEnd): void {
    const error = this.toError(reason)
    this.#transport.stop(reason)
    this.close()
    this.#options.onEnd(error, reason)
  }

  /** Pongs arrive in order, so each one answers the oldest unanswered ping. */
  #onPong(): void {
    const pingedAtMs = this.#pingsAtMs.shift()
    if (pingedAtMs !== undefined) {
      this.#options.onPong?.(pingedAtMs)
    }
  }
}

function defaultSubprotocols({ client }: Edges, pass: string): string[] {
  const { bytes, sessionSecret } = client.identity
  return joinSubprotocols(
    {
      version: WIRE_VERSION,
      peer: bytes,
      session: sessionSecret,
      hello: NO_BYTES,
      metadata: NO_BYTES,
    },
    pass,
  )
}
