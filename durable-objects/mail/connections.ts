// The sockets of a mailbox: one of the owner, and any number of senders. Attachments keep their records while the object sleeps,
// and this class caches them. Frames for one socket leave together at the end of each event.

import { ADDRESS_HEADER } from '../../protocol/core/rate-limit/connection-limit.ts'
import { messagesOf } from '../../protocol/core/wire/batch.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import { type CallerRecord, packCaller, unpackCaller } from '../../protocol/mail/mailbox/connection.ts'
import type { MailboxEffect } from '../../protocol/mail/mailbox/types.ts'
import { addressTags, closeWith, sendTo } from '../core/websocket.ts'

export interface Caller {
  readonly socket: WebSocket
  readonly record: CallerRecord
  /** The keyed hash of the network address. */
  readonly address: string | undefined
  queue: Uint8Array[]
  /** The record is newer than the attachment. */
  stale: boolean
}

const OWNER_TAG = 'owner'
const SENDER_TAG = 'sender'
const ADDRESS_TAG = 'address:'

export class MailboxConnections {
  readonly #ctx: DurableObjectState
  readonly #bySocket = new Map<WebSocket, Caller>()
  readonly #waiting = new Set<Caller>()
  #owner: Caller | 'none' | undefined

  constructor(ctx: DurableObjectState) {
    this.#ctx = ctx
  }

  get count(): number {
    return this.#ctx.getWebSockets().length
  }

  get senders(): number {
    return this.#ctx.getWebSockets(SENDER_TAG).length
  }

  /** Returns undefined for a socket that is being closed. Its last messages are ignored. */
  of(socket: WebSocket): Caller | undefined {
    const known = this.#bySocket.get(socket)
    if (known !== undefined) return known
    const attached: unknown = socket.deserializeAttachment()
    const record = attached instanceof Uint8Array ? unpackCaller(attached) : undefined
    return record && this.#hold(socket, record)
  }

  owner(): Caller | undefined {
    this.#owner ??= this.#findOwner() ?? 'none'
    return this.#owner === 'none' ? undefined : this.#owner
  }

  accept(socket: WebSocket, record: CallerRecord, headers: Headers): Caller {
    const tags = record.isOwner ? [OWNER_TAG] : [SENDER_TAG, ...addressTags(headers)]
    if (headers.has(ADDRESS_HEADER)) tags.push(ADDRESS_TAG + headers.get(ADDRESS_HEADER))
    this.#ctx.acceptWebSocket(socket, tags)
    socket.serializeAttachment(packCaller(record))
    const caller = this.#hold(socket, record)
    if (record.isOwner) this.#owner = caller
    return caller
  }

  send(caller: Caller, frame: Uint8Array): void {
    caller.queue.push(frame)
    this.#waiting.add(caller)
  }

  remember(caller: Caller): void {
    caller.stale = true
    this.#waiting.add(caller)
  }

  perform(effect: Extract<MailboxEffect<unknown>, { kind: 'push' | 'remember' }>): void {
    const owner = this.owner()
    if (owner === undefined) return
    if (effect.kind === 'remember') {
      owner.record.state = effect.state
      return this.remember(owner)
    }
    const { id, priority, hour, envelope } = effect.stored
    this.send(owner, encodeMail({ kind: 'envelope', id, priority, hour, cursor: effect.cursor, envelope }))
  }

  /** Sends all waiting frames, in as few messages as possible. Call this at the end of each event. */
  flush(): void {
    for (const caller of this.#waiting) this.#flush(caller)
    this.#waiting.clear()
  }

  /** Removes a connection. With a code, sends a refusal and closes the socket. */
  dismiss(caller: Caller, code?: RefusalCode, retryAfterMs?: number): void {
    this.#flush(caller)
    this.#waiting.delete(caller)
    this.#bySocket.delete(caller.socket)
    if (this.#owner === caller) this.#owner = 'none'
    caller.socket.serializeAttachment(null)
    if (code !== undefined) closeWith(caller.socket, code, retryAfterMs)
  }

  #findOwner(): Caller | undefined {
    for (const socket of this.#ctx.getWebSockets(OWNER_TAG)) {
      const caller = this.of(socket)
      if (caller !== undefined) return caller
    }
    return undefined
  }

  #flush(caller: Caller): void {
    const { queue, socket } = caller
    caller.queue = []
    // A removed connection must not get its record back.
    if (caller.stale && this.#bySocket.get(socket) === caller)
      socket.serializeAttachment(packCaller(caller.record))
    caller.stale = false
    for (const message of messagesOf(queue)) sendTo(socket, message)
  }

  #hold(socket: WebSocket, record: CallerRecord): Caller {
    const tag = this.#ctx.getTags(socket).find((each) => each.startsWith(ADDRESS_TAG))
    const caller = { socket, record, address: tag?.slice(ADDRESS_TAG.length), queue: [], stale: false }
    this.#bySocket.set(socket, caller)
    return caller
  }
}
