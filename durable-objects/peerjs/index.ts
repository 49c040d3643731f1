// One shard of the PeerJS server. It holds the sockets of its ids, and forwards signals to the shards of other ids. It stores nothing.

import type { ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import {
  PEERJS_SILENCE_MS,
  PEERJS_WAIT_MS,
  PEERJS_WAITING_LENGTH_MAX,
  PEERJS_WAITING_MAX,
} from '../../protocol/peerjs/limits.ts'
import {
  PEERJS_HEARTBEAT,
  PEERJS_ID_HEADER,
  PEERJS_ID_TAKEN,
  PEERJS_OPEN,
  PEERJS_OWNER_HEADER,
  type PeerjsSignal,
  peerjsExpiryOf,
  peerjsShardOf,
  peerjsSignalFrom,
} from '../../protocol/peerjs/signals.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { JsonSockets } from '../core/json-sockets.ts'
import { answerClose, sendTo } from '../core/websocket.ts'

interface Shard {
  deliver(signal: PeerjsSignal): Promise<void>
}

interface Bindings extends ProtectionSettings {
  readonly PEERJS_SHARDS: { getByName(name: string): Shard }
}

export class PeerjsShard extends EdgeObject<Bindings> {
  readonly #sockets: JsonSockets<{ readonly id: string; readonly owner: string | null }>
  /** Calls keep their order only on the same stub. */
  readonly #shards = new Map<string, Shard>()
  /** Signals for absent peers. Their timers keep the object awake. */
  readonly #waiting = new Set<PeerjsSignal>()
  #waitingLength = 0
  #timers = 0

  constructor(ctx: DurableObjectState, env: Bindings) {
    super(ctx, env)
    this.#sockets = new JsonSockets(ctx, env, PEERJS_SILENCE_MS)
    // The platform answers heartbeats while the object sleeps. The client ignores the answer.
    ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair(PEERJS_HEARTBEAT, PEERJS_HEARTBEAT))
  }

  override fetch({ headers }: Request): Response {
    const id = headers.get(PEERJS_ID_HEADER) ?? ''
    const owner = headers.get(PEERJS_OWNER_HEADER)
    const { 0: client, 1: socket } = new WebSocketPair()
    const [previous] = this.#sockets.alive(id)
    if (previous !== undefined && this.#sockets.stateOf(previous).owner !== owner) {
      socket.accept()
      sendTo(socket, PEERJS_ID_TAKEN)
      this.#sockets.close(socket, 'forbidden')
    } else if (this.#sockets.accept(socket, headers, { id, owner }, [id])) {
      if (previous !== undefined) this.#sockets.close(previous, 'superseded')
      sendTo(socket, PEERJS_OPEN)
      for (const signal of this.#waiting)
        if (signal.dst === id && sendTo(socket, signal.text)) this.#waiting.delete(signal)
    }
    return new Response(null, { status: 101, webSocket: client })
  }

  override async webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): Promise<void> {
    let signal: PeerjsSignal | undefined
    this.#sockets.receive(socket, data, (fields, { id }) => {
      signal = peerjsSignalFrom(id, fields)
    })
    if (signal !== undefined) await this.#forward(signal)
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    answerClose(socket, code, reason)
  }

  /** Takes a signal for an id of this shard. */
  deliver(signal: PeerjsSignal): void {
    const [socket] = this.#sockets.alive(signal.dst)
    if (socket !== undefined && sendTo(socket, signal.text)) return
    if (signal.type === 'LEAVE' || signal.type === 'EXPIRE') return
    if (this.#timers < PEERJS_WAITING_MAX && this.#waitingLength < PEERJS_WAITING_LENGTH_MAX)
      this.#hold(signal)
    else this.#expire(signal)
  }

  probe(): { readonly waiting: number } {
    return { waiting: this.#waiting.size }
  }

  #hold(signal: PeerjsSignal): void {
    this.#waiting.add(signal)
    this.#waitingLength += signal.text.length
    this.#timers++
    setTimeout(() => {
      this.#waitingLength -= signal.text.length
      this.#timers--
      if (this.#waiting.delete(signal)) this.#expire(signal)
    }, PEERJS_WAIT_MS)
  }

  #expire(signal: PeerjsSignal): void {
    if (signal.type === 'OFFER') void this.#forward(peerjsExpiryOf(signal))
  }

  async #forward(signal: PeerjsSignal, isRetry = false): Promise<void> {
    const name = peerjsShardOf(signal.dst)
    if (name === peerjsShardOf(signal.src)) return this.deliver(signal)
    const shard = this.#shards.get(name) ?? this.env.PEERJS_SHARDS.getByName(name)
    this.#shards.set(name, shard)
    try {
      await shard.deliver(signal)
    } catch {
      // A stub stays broken after its object restarts.
      if (this.#shards.get(name) === shard) this.#shards.delete(name)
      if (!isRetry) await this.#forward(signal, true)
      else if (signal.type === 'OFFER') this.deliver(peerjsExpiryOf(signal))
    }
  }
}
