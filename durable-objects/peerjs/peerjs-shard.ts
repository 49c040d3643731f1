// One shard of the PeerJS server. It holds the sockets of its ids, and forwards signals to the shards of other ids.

import { SIGNALING_LIMITS } from '../../protocol/core/compat/limits.ts'
import {
  PEERJS_WAIT_MS,
  PEERJS_WAITING_LENGTH_MAX,
  PEERJS_WAITING_MAX,
} from '../../protocol/peerjs/limits.ts'
import {
  isRandomPeerjsId,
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
import { CompatSockets } from '../core/compat-sockets.ts'
import { Shards } from '../core/shards.ts'
import {
  ABNORMAL_CLOSURE,
  type Answer,
  type Closure,
  type Newcomer,
  SocketObject,
  type SocketSettings,
} from '../core/sockets.ts'
import { Reservations } from './reservations.ts'

interface Shard {
  deliver(signal: PeerjsSignal): Promise<void> | undefined
}

interface Bindings extends SocketSettings {
  readonly PEERJS_SHARDS: { getByName(name: string): Shard }
}

interface Claim {
  readonly id: string
  readonly owner: string
}

export class PeerjsShard extends SocketObject<Bindings> {
  protected readonly className = 'PeerjsShard'
  protected readonly sockets = new CompatSockets<Claim>(
    this.ctx,
    this.env,
    SIGNALING_LIMITS,
    (_, claim, closure) => this.#leave(claim, closure),
  )
  readonly #socketOf = new Map<string, WebSocket>()
  readonly #reservations = new Reservations(this.ctx.storage.kv, (id) => this.#socketOf.has(id))
  readonly #shards = new Shards<Shard>(this.ctx, this.env.PEERJS_SHARDS, this)
  /** Signals for absent peers. Their timers keep the object awake. */
  readonly #waiting = new Set<PeerjsSignal>()
  #waitingLength = 0
  #timers = 0

  constructor(ctx: DurableObjectState, env: Bindings) {
    super(ctx, env)
    // The platform answers heartbeats while the object sleeps. The client ignores the answer.
    ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair(PEERJS_HEARTBEAT, PEERJS_HEARTBEAT))
    for (const socket of this.sockets.all.keys())
      this.#socketOf.set(this.sockets.savedOf(socket)?.id ?? '', socket)
  }

  protected accept(newcomer: Newcomer): Answer {
    const id = newcomer.headers.get(PEERJS_ID_HEADER) ?? ''
    const owner = newcomer.headers.get(PEERJS_OWNER_HEADER) ?? ''
    if ((this.#ownerOf(id) ?? owner) !== owner) return idTaken()
    return this.sockets.accept(newcomer, (socket) => {
      const previous = this.#socketOf.get(id)
      if (previous !== undefined) this.sockets.close(previous, 'superseded')
      this.#socketOf.set(id, socket)
      this.sockets.keep(socket, { id, owner })
      if (isRandomPeerjsId(id)) this.#reservations.keep(id, owner)
      this.sockets.send(socket, PEERJS_OPEN)
      for (const signal of this.#waiting)
        if (signal.dst === id && this.sockets.send(socket, signal.text)) this.#waiting.delete(signal)
    })
  }

  override webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): Promise<void> | undefined {
    const fields = this.sockets.readJson(socket, data)
    const signal = fields && peerjsSignalFrom(this.sockets.savedOf(socket)?.id ?? '', fields)
    return signal && this.#forward(signal)
  }

  /** Takes a signal for an id of this shard. */
  deliver(signal: PeerjsSignal): undefined {
    const socket = this.#socketOf.get(signal.dst)
    if (socket !== undefined && this.sockets.send(socket, signal.text)) return
    if (signal.type === 'LEAVE' || signal.type === 'EXPIRE') return
    if (this.#timers < PEERJS_WAITING_MAX && this.#waitingLength < PEERJS_WAITING_LENGTH_MAX)
      this.#hold(signal)
    else this.#expire(signal)
  }

  probe(): { readonly waiting: number } {
    return { waiting: this.#waiting.size }
  }

  #ownerOf(id: string): string | undefined {
    const socket = this.#socketOf.get(id)
    if (socket !== undefined && this.sockets.isAlive(socket)) return this.sockets.savedOf(socket)?.owner
    return this.#reservations.ownerOf(id)
  }

  /**
   * A reloaded page has a new token. So an id that the application chose is free after a broken connection too.
   * It is kept only if the edge closed the socket, which an attacker can provoke.
   */
  #leave({ id, owner }: Claim, { code, refusal }: Closure): void {
    this.#socketOf.delete(id)
    if (refusal === 'superseded') return
    const isForced = refusal !== undefined && refusal !== 'vanished' && refusal !== 'edge-changed'
    if (isForced || (code === ABNORMAL_CLOSURE && isRandomPeerjsId(id)))
      this.#reservations.keepBriefly(id, owner)
    else this.#reservations.release(id)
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

  async #forward(signal: PeerjsSignal): Promise<void> {
    try {
      await this.#shards.call(peerjsShardOf(signal.dst), (shard) => shard.deliver(signal))
    } catch {
      if (signal.type === 'OFFER') this.deliver(peerjsExpiryOf(signal))
    }
  }
}

function idTaken(): Response {
  const { 0: client, 1: socket } = new WebSocketPair()
  socket.accept()
  socket.send(PEERJS_ID_TAKEN)
  socket.close(1000, 'the id is taken')
  return new Response(null, { status: 101, webSocket: client })
}
