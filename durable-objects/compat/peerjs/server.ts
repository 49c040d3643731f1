// One shard of the PeerJS-compatible signaling server. It holds the sockets of the PeerJS ids that
// hash to it, and forwards signals (offers, answers and ICE candidates) for all other ids to the
// recipient's shard. reservations.ts keeps a disconnected client's id from being taken.
//
// A signal for an offline peer is queued in that peer's shard. If an offer is not delivered in
// time, its sender must get an EXPIRE reply. We use no timer for that, because one client could
// then keep all shards awake, and Cloudflare bills that time. Instead, the sender's shard turns off
// the automatic reply to heartbeats while an offer is pending. Each heartbeat then reaches the
// shard, which checks for expired offers.

import {
  createExpirySignal,
  isRandomPeerjsId,
  PEERJS_HEARTBEAT,
  PEERJS_ID_HEADER,
  PEERJS_ID_TAKEN,
  PEERJS_OFFER_TIMEOUT_MS,
  PEERJS_OPEN,
  PEERJS_OWNER_HEADER,
  PEERJS_QUEUED_SIGNALS_MAX,
  type PeerjsSignal,
  peerjsShardIndex,
  toPeerjsSignal,
} from '../../../protocol/compat/peerjs/signals.ts'
import { networkOfRoom } from '../../../protocol/core/base/names.ts'
import { Budget } from '../../../protocol/core/edge/budget/budget.ts'
import { fromStoredPayer } from '../../../protocol/core/edge/budget/payer.ts'
import { SIGNALING_LIMITS } from '../../../protocol/core/edge/compat/limits.ts'
import { COMPAT_BINDING } from '../../../protocol/core/edge/compat/object-name.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { CLOSE_ABNORMAL } from '../../../protocol/core/wire/frame-registry.ts'
import { CompatServer } from '../../core/compat-server.ts'
import { CompatSockets } from '../../core/compat-sockets.ts'
import { logFailure } from '../../core/log-failure.ts'
import { type ShardBindings, Shards } from '../../core/object-calls.ts'
import type { AcceptResult } from '../../core/socket-object.ts'
import type { Closure, SocketSettings } from '../../core/sockets.ts'
import type { Upgrade } from '../../core/upgrade.ts'
import { Reservations } from './reservations.ts'
import { SignalQueue } from './signal-queue.ts'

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
   * True if the cost of a reservation was charged to the client's storage budget. If that is used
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
const RESERVATION_COST = { rows: 3, bytes: 0, retentionDays: 1 }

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
    const budget = new Budget(this.env, networkOfRoom(this.ctx.id.name ?? ''), Date.now, logFailure)
    const isPaid = await budget.tryToPay(fromStoredPayer(upgrade.caller), RESERVATION_COST)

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
