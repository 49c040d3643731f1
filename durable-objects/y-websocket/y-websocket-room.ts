// One document and its y-websocket clients. The platform holds back outgoing frames until earlier
// writes are durable, so a crash loses no update that a client has received.

import type { ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { type AwarenessClock, AwarenessTable } from '../../protocol/y-websocket/awareness.ts'
import {
  AWARENESS_QUERY,
  type AwarenessEntry,
  awarenessFrame,
  parseYjsFrame,
  syncFrame,
} from '../../protocol/y-websocket/frames.ts'
import { EXPIRES_HEADER, Y_WEBSOCKET_LIMITS } from '../../protocol/y-websocket/limits.ts'
import { CompatSockets } from '../core/compat-sockets.ts'
import { EdgeObject } from '../core/edge-object.ts'
import { deleteEverything } from '../core/storage-events.ts'
import { Expiry, type ExpirySettings } from './expiry.ts'
import { StoredYDoc } from './stored-y-doc.ts'

/** y-websocket does not reconnect after a code from 4400 to 4499. */
const CLOSE_DOCUMENT_FULL = 4413

export class YWebsocketRoom extends EdgeObject<ProtectionSettings & ExpirySettings> {
  #document = new StoredYDoc(this.ctx.storage)
  readonly #expiry = new Expiry(this.ctx.storage, this.env)
  readonly #awareness = new AwarenessTable<WebSocket>()
  readonly #sockets = new CompatSockets<readonly AwarenessClock[]>(
    this.ctx,
    this.env,
    Y_WEBSOCKET_LIMITS,
    (socket, clocks) => {
      this.#awareness.restore(socket, clocks)
      const removals = this.#awareness.leave(socket)
      if (removals.length > 0) this.#broadcast(awarenessFrame(removals))
    },
  )

  constructor(ctx: DurableObjectState, env: ProtectionSettings) {
    super(ctx, env)
    for (const socket of this.#sockets.all)
      this.#awareness.restore(socket, this.#sockets.savedOf(socket) ?? [])
  }

  override fetch(request: Request): Response {
    if (request.headers.has(EXPIRES_HEADER)) this.#expiry.start()
    else this.#expiry.cancel()
    return this.#sockets.accept(request, (socket) => {
      this.#requestDifference(socket)
      this.#sendAwareness(socket)
      for (const other of this.#awareness.socketsToQuery()) this.#sockets.send(other, AWARENESS_QUERY)
    })
  }

  override webSocketMessage(socket: WebSocket, data: ArrayBuffer | string): void {
    const bytes = typeof data === 'string' ? new Uint8Array() : new Uint8Array(data)
    if (!this.#sockets.charge(socket, bytes.length)) return
    const frame = parseYjsFrame(bytes)
    if (frame === undefined) this.#sockets.refuse(socket, 'malformed')
    else if (frame.kind === 'awareness') this.#receiveAwareness(socket, frame.entries)
    else if (frame.kind === 'query') this.#sendAwareness(socket)
    else if (frame.kind === 'state-vector') this.#sendDifference(socket, frame.bytes)
    else if (frame.kind !== 'unknown') this.#receiveUpdate(socket, frame.bytes, frame.kind)
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    this.#sockets.close(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    this.#sockets.refuse(socket, 'internal')
  }

  override async alarm(): Promise<void> {
    if (!this.#expiry.hasExpired(this.#sockets.all.length > 0)) return
    this.#document = new StoredYDoc(this.ctx.storage)
    await deleteEverything(this.ctx.storage)
  }

  isNew(): boolean {
    return this.ctx.getWebSockets().length === 0 && this.#document.isEmpty
  }

  probe(): { readonly sockets: number } {
    return { sockets: this.#sockets.all.length }
  }

  #receiveUpdate(socket: WebSocket, update: Uint8Array, kind: 'difference' | 'update'): void {
    const applied = this.#document.apply(update)
    if (applied === 'malformed') this.#sockets.refuse(socket, applied)
    else if (applied === 'too-large') this.#sockets.close(socket, CLOSE_DOCUMENT_FULL, applied)
    else {
      // The sender gets the change too, because Yjs may have removed redundant formatting.
      if (applied.change !== undefined) this.#broadcast(syncFrame('update', applied.change))
      // A gap in a difference means that the client lacks those edits too.
      if (applied.hasGap && kind === 'update') this.#requestDifference(socket)
    }
  }

  #receiveAwareness(socket: WebSocket, entries: readonly AwarenessEntry[]): void {
    const isFirst = this.#sockets.savedOf(socket) === undefined
    const changed = this.#awareness.receive(socket, entries, Date.now())
    if (isFirst || changed.length > 0) this.#sockets.save(socket, this.#awareness.clocksOf(socket))
    // The sender gets its own entries too, because it reconnects after 30 s without a frame.
    if (changed.length > 0) this.#broadcast(awarenessFrame(changed))
    // A client reconnects with its old clock, which the others ignore. It raises the clock when it
    // receives its own removal.
    if (isFirst && changed.length === 1)
      this.#sockets.send(socket, awarenessFrame(changed.map((entry) => ({ ...entry, state: null }))))
  }

  #requestDifference(socket: WebSocket): void {
    this.#answer(socket, syncFrame('state-vector', this.#document.stateVector()))
  }

  #sendDifference(socket: WebSocket, stateVector: Uint8Array): void {
    const difference = this.#document.difference(stateVector)
    if (difference === undefined) this.#sockets.refuse(socket, 'malformed')
    else this.#answer(socket, syncFrame('difference', difference))
  }

  #sendAwareness(socket: WebSocket): void {
    this.#answer(socket, awarenessFrame(this.#awareness.current(Date.now())))
  }

  /** Answers count against the socket's rate, because four bytes can request the whole document. */
  #answer(socket: WebSocket, frame: Uint8Array): void {
    if (this.#sockets.charge(socket, frame.length)) this.#sockets.send(socket, frame)
  }

  #broadcast(frame: Uint8Array): void {
    for (const socket of this.#sockets.all) this.#sockets.send(socket, frame)
  }
}
