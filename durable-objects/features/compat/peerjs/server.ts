// One shard of the PeerJS-compatible signaling server. It holds the sockets of the PeerJS ids that
// hash to it, and forwards signals (offers, answers and ICE candidates) for all other ids to the
// recipient's shard.
//
// A signal for an offline peer is queued in that peer's shard. If an offer is not delivered in
// time, its sender must get an EXPIRE reply. We use no timer for that, because one client could
// then keep all shards awake, and Cloudflare bills that time. Instead, the sender's shard turns off
// the automatic reply to heartbeats while an offer is pending. Each heartbeat then reaches the
// shard, which checks for expired offers.

import { fromStoredPayer } from '../../../../protocol/core/edge/allowance/payer.ts'
import { SIGNALING_LIMITS } from '../../../../protocol/core/edge/compat/limits.ts'
import { COMPAT_BINDING } from '../../../../protocol/core/edge/compat/object-name.ts'
import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import { CLOSE_ABNORMAL } from '../../../../protocol/core/wire/frame-registry.ts'
import {
  createExpirySignal,
  isRandomPeerjsId,
  PEERJS_HEARTBEAT,
  PEERJS_ID_HEADER,
  PEERJS_ID_TAKEN,
  PEERJS_OFFER_TIMEOUT_MS,
  PEERJS_OPEN,
  PEERJS_OWNER_HEADER,
  PEERJS_QUEUE_LENGTH_MAX,
  PEERJS_QUEUED_FOR_MS,
  PEERJS_QUEUED_SIGNALS_MAX,
  PEERJS_RESERVED_MS,
  type PeerjsSignal,
  peerjsShardIndex,
  toPeerjsSignal,
} from '../../../../protocol/features/compat/peerjs/signals.ts'
import { CompatServer, type ShardBindings, Shards } from '../../../core/compat/compat-server.ts'
import { CompatSockets } from '../../../core/compat/compat-sockets.ts'
import { logFailure } from '../../../core/log-failure.ts'
import { createPayments } from '../../../core/payments.ts'
import type { AcceptResult } from '../../../core/sockets/socket-object.ts'
import type { Closure, SocketSettings } from '../../../core/sockets/sockets.ts'
import type { Upgrade } from '../../../core/sockets/upgrade.ts'

type Delivery = 'sent' | 'queued' | 'dropped'

interface Shard {
  deliver(signal: PeerjsSignal): Promise<Delivery> | Delivery
  withdraw(src: string, dst: string): Promise<boolean> | boolean
}

interface Bindings extends SocketSettings, ShardBindings, ServiceEnv {}

/** A client's use of a PeerJS id. It is saved with the socket. */
interface Claim {
  readonly id: string
  /** A hash of the client's token or user. Only the same owner can take the id over. */
  readonly owner: string
  /**
   * True if the cost of a reservation was charged to the client's allowance. If that is used
   * up, the client can still connect, but its id is not reserved.
   */
  readonly isPaid: boolean
}

/** An offer from one of this shard's clients that is queued for an offline peer. */
interface PendingOffer {
  readonly src: string
  readonly dst: string
  readonly expiresAtMs: number
}

/**
 * Each reservation writes three rows: when it is created, when it gets an expiry time, and when it
 * is deleted.
 */
const RESERVATION_COST = { rows: 3, bytes: 0 }

/** No attacker can make the edge close a socket for missed heartbeats, or for a new deployment. */
const UNPROVOKED_REASONS: ReadonlySet<string> = new Set(['vanished', 'edge-changed'])

export class PeerjsShard extends CompatServer<Bindings> {
  readonly sockets = new CompatSockets<Claim>(this.ctx, this.env, {
    binding: COMPAT_BINDING,
    limits: SIGNALING_LIMITS,
    onLeave: (_, claim, closure) => this.#onSocketClosed(claim, closure),
  })
  readonly #socketById = new Map<string, WebSocket>()
  readonly #reservations = new Reservations(this.ctx.storage.kv, (id) => this.#socketById.has(id))
  readonly #shards = new Shards<Shard>(this.ctx, this.env, this)
  readonly #queue = new SignalQueue()
  /** The oldest comes first. */
  readonly #pendingOffers = new Set<PendingOffer>()

  constructor(ctx: DurableObjectState, env: Bindings) {
    super(ctx, env)
    this.#updateAutoResponse()

    for (const { socket, data: saved } of this.sockets.listData()) {
      this.#socketById.set(saved.id, socket)
    }
  }

  async accept(upgrade: Upgrade): Promise<AcceptResult> {
    const payments = createPayments(this.env)
    const isPaid = await payments.tryToPay(fromStoredPayer(upgrade.caller), RESERVATION_COST)

    const id = upgrade.headers.get(PEERJS_ID_HEADER) ?? ''
    const owner = upgrade.headers.get(PEERJS_OWNER_HEADER) ?? ''
    const currentOwner = this.#findOwner(id)
    if (currentOwner !== undefined && currentOwner !== owner) {
      return refuseTakenId()
    }

    return this.sockets.acceptOrRefuse(upgrade, (socket) => {
      // The owner has reconnected, and the new socket replaces its old one.
      const previous = this.#socketById.get(id)
      if (previous !== undefined) {
        this.sockets.close(previous, 'superseded')
      }

      this.#socketById.set(id, socket)
      this.sockets.setData(socket, { id, owner, isPaid })

      // A random id is reserved at once, so that it stays its owner's even if this object crashes.
      if (isPaid && isRandomPeerjsId(id)) {
        this.#reservations.reserve(id, owner)
      }

      this.sockets.send(socket, PEERJS_OPEN)
      this.#queue.flush(id, (text) => this.sockets.send(socket, text))
    })
  }

  webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): Promise<void> | undefined {
    this.#expireOverdueOffers()

    const fields = this.sockets.readJson(socket, data)
    const claim = this.sockets.getData(socket)
    if (fields === undefined || claim === undefined) {
      return undefined
    }

    const signal = toPeerjsSignal(claim.id, fields)
    return signal === undefined ? undefined : this.#forward(signal)
  }

  /**
   * Delivers a signal to an id that belongs to this shard, or queues it if that peer is not
   * connected.
   */
  deliver(signal: PeerjsSignal): Delivery {
    const socket = this.#socketById.get(signal.dst)
    if (socket !== undefined && this.sockets.send(socket, signal.text)) {
      return 'sent'
    }

    // These two only end a negotiation, and a client that connects later has none to end.
    if (signal.type === 'LEAVE' || signal.type === 'EXPIRE') {
      return 'dropped'
    }

    return this.#queue.add(signal)
  }

  /**
   * Removes the queued signals from one peer to another. Returns false if there were none, which
   * happens if the recipient has connected in the meantime.
   */
  withdraw(src: string, dst: string): boolean {
    return this.#queue.withdraw(src, dst)
  }

  countQueued(): number {
    return this.#queue.size
  }

  #findOwner(id: string): string | undefined {
    const socket = this.#socketById.get(id)
    if (socket !== undefined && this.sockets.checkAlive(socket)) {
      return this.sockets.getData(socket)?.owner
    }

    return this.#reservations.findOwner(id)
  }

  /**
   * Called when a client's socket closes. Its id is normally released, but is briefly reserved for
   * the same owner in two cases:
   * - The edge closed the socket for a reason that an attacker could provoke to take the id.
   * - The connection broke and the id is a random one. An id that the application chose is
   *   released, because a reloaded page may claim the same id with a new token.
   */
  #onSocketClosed({ id, owner, isPaid }: Claim, { code, refusal: closeReason }: Closure): void {
    this.#socketById.delete(id)

    // The owner's new socket is taking the id over.
    if (closeReason === 'superseded') {
      return
    }

    const couldBeProvoked = closeReason !== undefined && !UNPROVOKED_REASONS.has(closeReason)
    const lostRandomId = code === CLOSE_ABNORMAL && isRandomPeerjsId(id)
    if (isPaid && (couldBeProvoked || lostRandomId)) {
      this.#reservations.reserveBriefly(id, owner)
    } else {
      this.#reservations.release(id)
    }
  }

  /** Passes a signal to its recipient's shard. An offer that does not arrive gets an EXPIRE. */
  async #forward(signal: PeerjsSignal): Promise<void> {
    const delivery = await this.#callShard<Delivery>(signal.dst, (shard) => shard.deliver(signal), {
      fallbackResult: 'dropped',
    })
    if (signal.type !== 'OFFER' || delivery === 'sent') {
      return
    }

    // If the offer is not queued, or we cannot track another one, the sender is told at once.
    if (delivery === 'dropped' || this.#pendingOffers.size >= PEERJS_QUEUED_SIGNALS_MAX) {
      this.deliver(createExpirySignal(signal))
      return
    }

    const { src, dst } = signal
    this.#pendingOffers.add({ src, dst, expiresAtMs: Date.now() + PEERJS_OFFER_TIMEOUT_MS })
    this.#updateAutoResponse()
  }

  #expireOverdueOffers(): void {
    for (const offer of this.#pendingOffers) {
      if (Date.now() < offer.expiresAtMs) {
        return
      }

      this.#pendingOffers.delete(offer)
      this.#updateAutoResponse()
      void this.#expireOffer(offer)
    }
  }

  /** Withdraws an offer and tells its sender, unless it has been delivered in the meantime. */
  async #expireOffer({ src, dst }: PendingOffer): Promise<void> {
    // If the recipient's shard cannot be reached, we assume that the offer was still queued.
    const wasQueued = await this.#callShard<boolean>(dst, (shard) => shard.withdraw(src, dst), {
      fallbackResult: true,
    })

    if (wasQueued) {
      this.deliver(createExpirySignal({ src, dst }))
    }
  }

  /**
   * The platform answers heartbeats without waking the object, unless an offer is pending. The
   * PeerJS client ignores the heartbeat reply.
   */
  #updateAutoResponse(): void {
    const pair = new WebSocketRequestResponsePair(PEERJS_HEARTBEAT, PEERJS_HEARTBEAT)
    this.ctx.setWebSocketAutoResponse(this.#pendingOffers.size === 0 ? pair : undefined)
  }

  /** Calls the shard that owns an id. If the call fails, the peer is treated as unavailable. */
  async #callShard<Result>(
    id: string,
    call: (shard: Shard) => Promise<Result> | Result,
    { fallbackResult }: { readonly fallbackResult: Result },
  ): Promise<Result> {
    try {
      return await this.#shards.call(peerjsShardIndex(id), call)
    } catch (error) {
      logFailure('a PeerJS shard could not be reached', error)
      return fallbackResult
    }
  }
}

/** The PeerJS client expects this refusal as a message, so we must open a socket to send it. */
function refuseTakenId(): Response {
  const { 0: client, 1: socket } = new WebSocketPair()
  socket.accept()
  socket.send(PEERJS_ID_TAKEN)
  socket.close(1000, 'the id is taken')

  return new Response(null, { status: 101, webSocket: client })
}

interface Reservation {
  readonly owner: string
  /** When the reservation expires. This field is absent while the owner is connected. */
  readonly untilMs?: number
}

/**
 * Reserves the id of a disconnected client, so that an attacker cannot take it after a crash or a
 * forced close. There is no alarm: `findOwner` sweeps away the expired reservations from time to
 * time.
 */
class Reservations {
  readonly #kv: SyncKvStorage
  readonly #isConnected: (id: string) => boolean
  #sweepAtMs = 0

  constructor(kv: SyncKvStorage, isConnected: (id: string) => boolean) {
    this.#kv = kv
    this.#isConnected = isConnected
  }

  /** Returns whom the id is reserved for, or undefined if it is free. */
  findOwner(id: string): string | undefined {
    if (Date.now() >= this.#sweepAtMs) {
      this.#sweep()
    }

    const { owner, untilMs = Infinity } = this.#kv.get<Reservation>(id) ?? {}
    return Date.now() < untilMs ? owner : undefined
  }

  /**
   * Reserves an id, without an expiry, while its client is still connected. If the object crashes,
   * it has no chance to do that when the socket is lost.
   */
  reserve(id: string, owner: string): void {
    this.#kv.put(id, { owner })
  }

  /** Reserves the id of a client that has been disconnected, so that it has time to return. */
  reserveBriefly(id: string, owner: string): void {
    this.#kv.put(id, { owner, untilMs: Date.now() + PEERJS_RESERVED_MS })
  }

  release(id: string): void {
    this.#kv.delete(id)
  }

  /**
   * Deletes expired reservations, and sets an expiry time on those whose sockets were lost in a
   * crash.
   */
  #sweep(): void {
    this.#sweepAtMs = Date.now() + PEERJS_RESERVED_MS
    for (const [id, { owner, untilMs }] of [...this.#kv.list<Reservation>()]) {
      const wasLostInCrash = untilMs === undefined && !this.#isConnected(id)
      if (wasLostInCrash) {
        this.reserveBriefly(id, owner)
      } else if (untilMs !== undefined && untilMs <= Date.now()) {
        this.release(id)
      }
    }
  }
}

/**
 * Holds the signals for a shard's offline peers for a few seconds, in case they are just
 * connecting. It has no timer: expired signals are dropped whenever the queue is used.
 */
class SignalQueue {
  /** Each signal with its expiry time, oldest first. */
  readonly #signals = new Map<PeerjsSignal, number>()
  #totalLength = 0

  get size(): number {
    return this.#signals.size
  }

  /** Queues a signal, unless the queue is full. */
  add(signal: PeerjsSignal): 'queued' | 'dropped' {
    this.#dropExpired()

    const isFull =
      this.size >= PEERJS_QUEUED_SIGNALS_MAX || this.#totalLength >= PEERJS_QUEUE_LENGTH_MAX
    if (isFull) {
      return 'dropped'
    }

    this.#signals.set(signal, Date.now() + PEERJS_QUEUED_FOR_MS)
    this.#totalLength += signal.text.length
    return 'queued'
  }

  /** Sends the signals that wait for `dst`. A signal stays queued if `send` returns false. */
  flush(dst: string, send: (text: string) => boolean): void {
    this.#dropExpired()

    for (const signal of this.#signals.keys()) {
      if (signal.dst === dst && send(signal.text)) {
        this.#remove(signal)
      }
    }
  }

  /** Removes the signals from `src` to `dst`, and returns whether there were any. */
  withdraw(src: string, dst: string): boolean {
    const signals = [...this.#signals.keys()].filter(
      (signal) => signal.src === src && signal.dst === dst,
    )
    for (const signal of signals) {
      this.#remove(signal)
    }

    this.#dropExpired()
    return signals.length > 0
  }

  #dropExpired(): void {
    const nowMs = Date.now()
    for (const [signal, untilMs] of this.#signals) {
      if (nowMs >= untilMs) {
        this.#remove(signal)
      }
    }
  }

  #remove(signal: PeerjsSignal): void {
    this.#signals.delete(signal)
    this.#totalLength -= signal.text.length
  }
}
