// Keeps a feature's socket to the edge open. The feature reads and writes the frames.

import {
  ReconnectingSocket,
  type SocketEnd,
} from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { KEEP_ALIVE_PONG } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { watchNetwork } from '../base/page-events.ts'
import type { EdgeSocket, EdgeSocketInput } from './edge-socket.ts'

export interface SocketRunnerOptions {
  readonly pingMs: number
  /** Ends with `unreachable` if the edge accepts no socket within this time. */
  readonly firstWithinMs?: number
  sockets(dispatch: (input: EdgeSocketInput) => void): EdgeSocket
  /** Called for each attempt to connect. Returns the subprotocols. */
  offer(pass: string): string[]
  /** Gets the messages of the newest socket. */
  received(bytes: Uint8Array, socket: number): void
  /** The edge answered the ping that we sent at this time, so everything that it wrote before then has arrived. */
  answered?(pingedAtMs: number): void
  lost(): void
  /** The last call. */
  ended(reason: SocketEnd, sockets: EdgeSocket): void
}

/** `renew` replaces an accepted socket. */
type Input =
  | EdgeSocketInput
  | { readonly kind: 'wake' }
  | { readonly kind: 'renew' }
  | { readonly kind: 'sent'; readonly bytes: number }

const NEVER = Number.POSITIVE_INFINITY
/** 64 kbit/s. A ping queues behind a large message, so the early ping waits until such a connection would have sent it. */
const SLOW_UPLOAD_BYTES_PER_MS = 8

/** Connects after the input `start`. */
export class SocketRunner {
  readonly #options: SocketRunnerOptions
  readonly #sockets: EdgeSocket
  readonly #connection: ReconnectingSocket
  readonly #runner: MachineRunner<Input, never>
  readonly #unwatch = watchNetwork(() => this.dispatch({ kind: 'networkChanged' }))
  /** When each unanswered ping of the newest socket was sent. */
  #pingsAtMs: number[] = []

  constructor(options: SocketRunnerOptions) {
    const sockets = options.sockets((input) => this.dispatch(input))
    const connection = new ReconnectingSocket(Math.random, options.firstWithinMs ?? NEVER, {
      do: (effect) => {
        if (effect.kind === 'sendText') this.#pingsAtMs.push(nowMs())
        sockets.perform(effect)
      },
      connect: (socket, pass) => {
        this.#pingsAtMs = []
        sockets.open(socket, options.offer(pass))
      },
      wantPass: () => {}, // The next socket gets its pass by HTTP, or with its welcome.
      interrupted: () => {
        sockets.changed(false)
        options.lost()
      },
      ended: (reason) => options.ended(reason, sockets),
    })
    this.#options = options
    this.#sockets = sockets
    this.#connection = connection
    const machine = {
      receive: (input: Input, atMs: number) => {
        this.#receive(input, atMs)
        return []
      },
      get wakeAtMs() {
        return connection.wakeAtMs === NEVER ? undefined : connection.wakeAtMs
      },
    }
    this.#runner = new MachineRunner<Input, never>(machine, () => {})
  }

  get isAccepted(): boolean {
    return this.#connection.socket !== undefined
  }

  /** The best explanation of why there is no socket. */
  get cause(): unknown {
    return this.#sockets.cause
  }

  dispatch(input: Input): void {
    this.#runner.dispatch(input)
  }

  /** Call this in `received`, when a frame shows that the edge accepted the socket. The frame may bring the next pass. */
  accepted(pass = ''): void {
    if (this.isAccepted) return
    this.#connection.joined(this.#options.pingMs, nowMs())
    this.#sockets.changed(true)
    if (pass !== '') this.#sockets.renewed(pass)
  }

  /** Drops the message while there is no socket. If the edge then stays silent, an early ping finds out whether the socket is dead. */
  send(message: Uint8Array): void {
    const { socket } = this.#connection
    if (socket === undefined) return
    this.#sockets.perform({ kind: 'sendMessage', socket, message })
    this.dispatch({ kind: 'sent', bytes: message.length })
  }

  close(): void {
    this.#unwatch()
    this.#runner.stop()
    this.#connection.close()
    this.#sockets.stop()
  }

  #receive(input: Input, atMs: number): void {
    const connection = this.#connection
    if (input.kind === 'wake') return connection.wake(atMs)
    if (input.kind === 'renew') return this.isAccepted ? connection.renew(atMs) : undefined
    if (input.kind === 'sent')
      return this.isAccepted
        ? connection.sent(atMs + Math.floor(input.bytes / SLOW_UPLOAD_BYTES_PER_MS))
        : undefined
    if (input.kind === 'socketText' && input.text === KEEP_ALIVE_PONG && input.socket === connection.socket) {
      const pingedAtMs = this.#pingsAtMs.shift()
      if (pingedAtMs !== undefined) this.#options.answered?.(pingedAtMs)
    }
    if (input.kind !== 'socketMessage') return connection.receive(input, atMs)
    if (connection.hears(input.socket)) this.#options.received(input.bytes, input.socket)
  }
}
