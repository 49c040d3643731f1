// The sockets of an object whose clients send JSON. Limits their number, rate and message size, and keeps their state during hibernation.
// No alarm runs: a silent or expired socket is closed when the object next uses it.

import { SOCKET_EXPIRY_HEADER } from '../../protocol/core/access/socket-expiry.ts'
import {
  JSON_LENGTH_MAX,
  JSON_RATE,
  JSON_SOCKETS_MAX,
  type JsonFields,
  parseJsonFields,
} from '../../protocol/core/json-socket.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { FULL, take } from '../../protocol/core/rate-limit/token-bucket.ts'
import { KIB } from '../../protocol/core/units.ts'
import { CLOSE_CODE_BASE, REFUSAL, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { addressTags, answerClose, isAtConnectionLimit } from './websocket.ts'

interface Attachment<State> {
  readonly state: State
  readonly endsAtMs: number
  heardAtMs: number
  paidUntilMs: number
}

const decoder = new TextDecoder()

export class JsonSockets<State> {
  readonly #ctx: DurableObjectState
  readonly #settings: ProtectionSettings
  readonly #silenceMs: number
  readonly #attachments = new WeakMap<WebSocket, Attachment<State>>()

  constructor(ctx: DurableObjectState, settings: ProtectionSettings, silenceMs: number) {
    this.#ctx = ctx
    this.#settings = settings
    this.#silenceMs = silenceMs
  }

  /** Closes the socket and returns false if the object or the address has too many. */
  accept(socket: WebSocket, headers: Headers, state: State, tags: readonly string[] = []): boolean {
    const address = addressTags(headers)
    if (this.#isFull(address)) {
      socket.accept()
      this.close(socket, 'edge-busy')
      return false
    }
    this.#ctx.acceptWebSocket(socket, [...address, ...tags])
    const endsAtMs = Number(headers.get(SOCKET_EXPIRY_HEADER))
    socket.serializeAttachment({ state, endsAtMs, heardAtMs: Date.now(), paidUntilMs: FULL })
    return true
  }

  /** Calls `handle` if the message is within the limits. Then saves the state, which `handle` may change. */
  receive(
    socket: WebSocket,
    data: string | ArrayBuffer,
    handle: (fields: JsonFields, state: State) => void,
  ): void {
    const attachment = this.#attachmentOf(socket)
    attachment.heardAtMs = Date.now()
    if (!this.checkAlive(socket)) return
    const length = typeof data === 'string' ? data.length : data.byteLength
    const taken = take(attachment.paidUntilMs, JSON_RATE, Math.ceil(length / KIB) || 1, Date.now())
    if (length > JSON_LENGTH_MAX) this.close(socket, 'too-large')
    else if (!taken.ok) this.close(socket, 'flooding')
    else {
      attachment.paidUntilMs = taken.paidUntilMs
      handle(parseJsonFields(typeof data === 'string' ? data : decoder.decode(data)), attachment.state)
      socket.serializeAttachment(attachment)
    }
  }

  /** Returns true if the socket may send and receive. Otherwise closes it. */
  checkAlive(socket: WebSocket): boolean {
    if (socket.readyState !== WebSocket.OPEN) return false
    const { endsAtMs, heardAtMs } = this.#attachmentOf(socket)
    const pingedAtMs = this.#ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? 0
    const hasEnded = Date.now() >= endsAtMs
    if (!hasEnded && Date.now() < Math.max(heardAtMs, pingedAtMs) + this.#silenceMs) return true
    this.close(socket, hasEnded ? 'lease-ended' : 'vanished')
    return false
  }

  alive(tag?: string): readonly WebSocket[] {
    return this.#ctx.getWebSockets(tag).filter((socket) => this.checkAlive(socket))
  }

  stateOf(socket: WebSocket): State {
    return this.#attachmentOf(socket).state
  }

  close(socket: WebSocket, code: RefusalCode): void {
    answerClose(socket, CLOSE_CODE_BASE + REFUSAL[code], code)
  }

  #isFull(address: readonly string[]): boolean {
    const most = connectionsMax(this.#settings)
    if (isAtConnectionLimit(this.#ctx, address, most) && this.alive(address[0]).length >= most) return true
    return this.#ctx.getWebSockets().length >= JSON_SOCKETS_MAX && this.alive().length >= JSON_SOCKETS_MAX
  }

  #attachmentOf(socket: WebSocket): Attachment<State> {
    const attachment = this.#attachments.get(socket) ?? (socket.deserializeAttachment() as Attachment<State>)
    this.#attachments.set(socket, attachment)
    return attachment
  }
}
