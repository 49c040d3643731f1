// The WebTorrent tracker of one network. It stores nothing: after hibernation, it reads the swarms from its sockets.

import type { ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { TRACKER_INTERVAL_SECONDS, TRACKER_SILENCE_MS } from '../../protocol/tracker/limits.ts'
import { type JoinedSwarms, Swarms } from '../../protocol/tracker/swarms.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { JsonSockets } from '../core/json-sockets.ts'
import { answerClose, sendTo } from '../core/websocket.ts'

export class Tracker extends EdgeObject<ProtectionSettings> {
  readonly #sockets: JsonSockets<JoinedSwarms>
  #swarms = new Swarms<WebSocket>(Math.random)
  #rebuildAtMs = 0

  constructor(ctx: DurableObjectState, env: ProtectionSettings) {
    super(ctx, env)
    this.#sockets = new JsonSockets(ctx, env, TRACKER_SILENCE_MS)
  }

  override fetch({ headers }: Request): Response {
    const { 0: client, 1: socket } = new WebSocketPair()
    this.#sockets.accept(socket, headers, new Map())
    return new Response(null, { status: 101, webSocket: client })
  }

  override webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): void {
    this.#sockets.receive(socket, data, (fields, joined) => {
      if (Date.now() >= this.#rebuildAtMs) this.#rebuild()
      for (const [to, message] of this.#swarms.receive(socket, joined, fields))
        if (this.#sockets.checkAlive(to)) sendTo(to, JSON.stringify(message))
    })
    if (socket.readyState !== WebSocket.OPEN) this.#remove(socket)
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    this.#remove(socket)
    answerClose(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    this.#remove(socket)
  }

  probe(): { readonly swarms: number } {
    return { swarms: this.#swarms.size }
  }

  #remove(socket: WebSocket): void {
    this.#swarms.remove(socket, this.#sockets.stateOf(socket))
  }

  /** Runs after hibernation, and once in each interval to drop silent sockets. */
  #rebuild(): void {
    this.#rebuildAtMs = Date.now() + TRACKER_INTERVAL_SECONDS * 1_000
    this.#swarms = new Swarms(Math.random)
    for (const socket of this.#sockets.alive()) this.#swarms.restore(socket, this.#sockets.stateOf(socket))
  }
}
