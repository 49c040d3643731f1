// A WebSocket to the edge that stays open for a feature. The feature reads and writes the frames.
// This class does everything else: it gets passes, pings, reconnects with backoff, and reacts to
// network changes and to failover.
//
// A state machine, `ReconnectingSocket` (`#machine`), decides when to connect, ping and retry,
// and `EdgeSocket` (`#socket`) carries that out. Socket events and timers reach the machine through
// `#runner` and `#receive`. A *pass* is the edge's credential for this client.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { NEVER, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { ReconnectingSocket } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import type {
  SocketEffect,
  SocketEnd,
  SocketState,
} from '../../../protocol/core/reconnecting-socket/types.ts'
import { joinSubprotocols } from '../../../protocol/core/room/upgrade-headers.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PONG,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchNetwork } from '../base/page-events.ts'
import type { Edge } from './edge.ts'
import { EdgeSocket, type EdgeSocketInput } from './edge-socket.ts'
import type { Edges } from './edges.ts'
import { toRoomError } from './socket-error.ts'

export interface FeatureSocketOptions {
  /** Relative to the edge's URL, such as `v1/topics/news`. */
  readonly path: string
  /** If set, the socket needs the same token and access as joining the room of this name. */
  readonly room?: string
  /** For a shared document, the name that its token is requested for, in place of a room's. */
  readonly scope?: string | undefined
  /** Returns the subprotocols for a connection attempt. `defaults` are those of a room's join. */
  subprotocols?(pass: string, defaults: string[]): string[]
  /**
   * Set this if the subprotocols carry credentials of the feature. Each renewal of the socket's
   * access (its *lease*) must present them again, and does so in these headers.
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

/**
 * The slowest connection that we allow for (64 kbit/s). A ping or its answer would queue behind a
 * large message, so we add the message's transfer time at this rate to their deadlines.
 */
const SLOW_BYTES_PER_MS = 8

export class FeatureSocket {
  readonly #options: FeatureSocketOptions
  readonly #socket: EdgeSocket
  readonly #machine: ReconnectingSocket
  readonly #runner: MachineRunner<Input, never>
  readonly #stopWatching: (() => void)[]
  /** When each unanswered ping on the current connection was sent. */
  #pingsAtMs: number[] = []

  /** Without `edge`, the socket connects to whichever of `edges` the client currently uses. */
  constructor(edges: Edges, edge: Edge | undefined, options: FeatureSocketOptions) {
    const { path, room, scope, leaseHeaders } = options
    const dispatch = (input: Input) => this.#runner.dispatch(input)

    // The route of a room or topic can issue a first pass while the socket connects. For any other
    // route, we must have a pass beforehand.
    const needsPass = !room

    this.#options = options
    this.#socket = new EdgeSocket({
      edges,
      edge,
      path,
      room: room ?? scope,
      leaseHeaders,
      needsPass,
      dispatch,
    })
    this.#machine = this.#createMachine(edges)
    this.#runner = this.#createRunner()
    this.#stopWatching = [watchNetwork(() => this.networkChanged())]

    // A socket that is not pinned to an edge moves when the client fails over.
    if (edge === undefined) {
      this.#stopWatching.push(edges.events.add('moved', () => dispatch({ kind: 'moved' })))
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
    return this.#socket.cause
  }

  /**
   * Converts the reason into an error for the application. Use `unreachable` when a caller has
   * waited too long for the socket.
   */
  toError(reason: SocketEnd): WaypostError {
    const { room, path } = this.#options
    const name = room ?? path.slice(path.lastIndexOf('/') + 1)
    return toRoomError(reason, name, this.cause, this.#socket.edge.url)
  }

  /** Starts connecting. Later calls do nothing. */
  start(): void {
    this.#runner.dispatch({ kind: 'start' })
  }

  /**
   * Marks the connection as working, and pings it at this interval from now on. `pass` is a new
   * pass, if the edge's welcome has one. Repeated calls on one connection do nothing.
   */
  markAccepted(pingIntervalMs: number, pass?: string): void {
    if (this.state !== 'connecting') {
      return
    }

    this.#machine.onJoined(pingIntervalMs, nowMs())
    this.#socket.onAccepted()

    if (pass) {
      this.storePass(pass)
    }
  }

  storePass(pass: string): void {
    this.#socket.setPass(pass)
  }

  /** Call this if a message says that the edge refuses the socket. It then counts as closed. */
  handleRefusal(code: number): void {
    const { socket } = this.#machine
    if (socket !== undefined) {
      this.#runner.dispatch({ kind: 'socketClosed', socket, code: CLOSE_CODE_BASE + code })
    }
  }

  /**
   * Checks the connection now, or skips the backoff if the socket is disconnected. The socket does
   * this automatically when the browser reports a network change.
   */
  networkChanged(): void {
    this.#runner.dispatch({ kind: 'networkChanged' })
  }

  /** Replaces a working connection with a new one. */
  reconnect(): void {
    this.#runner.dispatch({ kind: 'reconnect' })
  }

  /**
   * Sends a message, or drops it if the edge has not accepted the socket. If the edge stays silent
   * after a message, an early ping checks whether the socket is dead. Pass `responseBytes` if the
   * response can be large.
   */
  send(message: Uint8Array, responseBytes = 0): void {
    const { socket } = this.#machine
    if (socket === undefined) {
      return
    }

    this.#socket.perform({ kind: 'sendMessage', socket, message })
    this.#runner.dispatch({ kind: 'sent', bytes: message.length + responseBytes })
  }

  close(): void {
    for (const stop of this.#stopWatching.splice(0)) {
      stop()
    }

    this.#runner.stop()
    this.#machine.close()
    this.#socket.stop()
  }

  #createMachine(edges: Edges): ReconnectingSocket {
    const options = this.#options

    return new ReconnectingSocket(Math.random, NEVER, {
      emit: (effect) => this.#perform(effect),
      connect: (socketId, pass) => {
        const defaults = defaultSubprotocols(edges, pass)
        this.#pingsAtMs = []
        this.#socket.open(socketId, options.subprotocols?.(pass, defaults) ?? defaults)
      },
      requestPass: () => options.requestPass?.(),
      onLost: () => {
        this.#socket.onLost()
        options.onLost()
      },
      onEnded: (reason) => this.#onEnded(reason),
    })
  }

  /**
   * The runner provides the machine's timer, and keeps its inputs in order. It has no effects to
   * perform, because this machine calls us instead.
   */
  #createRunner(): MachineRunner<Input, never> {
    const machine = this.#machine
    const adapter = {
      receive: (input: Input, atMs: number) => {
        this.#receive(input, atMs)
        return []
      },
      get wakeAtMs() {
        return machine.wakeAtMs === NEVER ? undefined : machine.wakeAtMs
      },
    }

    return new MachineRunner<Input, never>(adapter, () => {})
  }

  #receive(input: Input, atMs: number): void {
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
          const transferMs = Math.floor(input.bytes / SLOW_BYTES_PER_MS)
          machine.onSent(atMs + transferMs)
        }
        return

      case 'socketMessage':
        // `markAlive` returns false for a late message from a socket that has been replaced.
        if (machine.markAlive(input.socket)) {
          this.#options.onMessage(input.bytes)
        }
        return

      case 'socketText':
        if (input.text === KEEP_ALIVE_PONG && input.socket === machine.socket) {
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
        this.#socket.perform({ kind: 'sendMessage', socket: effect.socket, message })
      }
    }

    this.#socket.perform(effect)
  }

  #onEnded(reason: SocketEnd): void {
    const error = this.toError(reason)
    this.#socket.stop(reason)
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
