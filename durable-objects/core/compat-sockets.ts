// The hibernating sockets of another library's clients in one object. Puts each frame through the guard, closes silent sockets, and
// keeps a value for each socket during hibernation.

import { type CompatClient, compatClientOf } from '../../protocol/core/compat/client.ts'
import { type JsonFields, parseJsonFields } from '../../protocol/core/compat/json.ts'
import type { SocketLimits } from '../../protocol/core/compat/limits.ts'
import { networkOfRoom } from '../../protocol/core/names.ts'
import type { ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { CLOSE_CODE_BASE, REFUSAL, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { SocketGuard } from './socket-guard.ts'
import { answerClose, sendTo } from './websocket.ts'

/** `refusal` is set if the object closed the socket. `code` is the close code. */
type OnLeave<Saved> = (socket: WebSocket, saved: Saved, code: number, refusal?: RefusalCode) => void

interface Attachment<Saved> extends CompatClient {
  saved?: Saved
  heardAtMs: number
}

/** The time of a socket's last frame is saved with this precision, as a share of its allowed silence. Saving is slow. */
const HEARD_PRECISION = 0.2
const decoder = new TextDecoder()

export class CompatSockets<Saved> {
  readonly #ctx: DurableObjectState
  readonly #silenceMs: number
  readonly #onLeave: OnLeave<Saved>
  readonly #guard: SocketGuard
  readonly #open = new Map<WebSocket, Attachment<Saved>>()

  /** The object's name must begin with its network. */
  constructor(
    ctx: DurableObjectState,
    env: ProtectionSettings,
    limits: SocketLimits,
    onLeave: OnLeave<Saved>,
  ) {
    this.#ctx = ctx
    this.#silenceMs = limits.silenceMs
    this.#onLeave = onLeave
    const network = networkOfRoom(ctx.id.name ?? '')
    this.#guard = new SocketGuard({ ctx, env, network, limits, refuse: this.refuse.bind(this) })
    for (const socket of ctx.getWebSockets()) {
      const attachment = socket.deserializeAttachment() as Attachment<Saved> | null
      if (attachment !== null) this.#add(socket, attachment)
    }
  }

  get all(): readonly WebSocket[] {
    return [...this.#open.keys()]
  }

  /** Answers with status 503 if the object or the client's address has too many sockets. */
  accept(request: Request, onOpen?: (socket: WebSocket) => void): Response {
    const attachment = { ...compatClientOf(request.url), heardAtMs: Date.now() }
    if (!this.#guard.hasRoomFor(attachment)) {
      for (const socket of this.#open.keys()) this.isAlive(socket)
      if (!this.#guard.hasRoomFor(attachment)) return new Response(null, { status: 503 })
    }
    const { 0: client, 1: socket } = new WebSocketPair()
    this.#ctx.acceptWebSocket(socket)
    socket.serializeAttachment(attachment)
    this.#add(socket, attachment)
    onOpen?.(socket)
    return new Response(null, { status: 101, webSocket: client })
  }

  clientOf(socket: WebSocket): CompatClient {
    return this.#open.get(socket) ?? {}
  }

  savedOf(socket: WebSocket): Saved | undefined {
    return this.#open.get(socket)?.saved
  }

  save(socket: WebSocket, saved: Saved): void {
    const attachment = this.#open.get(socket)
    if (attachment === undefined) return
    attachment.saved = saved
    socket.serializeAttachment(attachment)
  }

  /** Counts a frame against the socket's limits. Returns false if the frame must be dropped. */
  charge(socket: WebSocket, length: number): boolean {
    const nowMs = Date.now()
    const attachment = this.#open.get(socket)
    if (attachment !== undefined && nowMs - attachment.heardAtMs > this.#silenceMs * HEARD_PRECISION) {
      attachment.heardAtMs = nowMs
      socket.serializeAttachment(attachment)
    }
    return this.#guard.charge(socket, length, nowMs)
  }

  /** Counts and parses a frame. Returns undefined if the frame must be dropped. */
  readJson(socket: WebSocket, data: ArrayBuffer | string): JsonFields | undefined {
    const isText = typeof data === 'string'
    if (!this.charge(socket, isText ? data.length : data.byteLength)) return undefined
    const fields = parseJsonFields(isText ? data : decoder.decode(data))
    if (fields === undefined) this.refuse(socket, 'malformed')
    return fields
  }

  /** Counts the copies of a frame against the address of its sender. Returns false if the frame must be dropped. */
  mayCopy(from: WebSocket, copies: number, length: number): boolean {
    return this.#guard.mayCopy(from, copies, length, Date.now())
  }

  /** Returns false if the frame was not sent. */
  send(socket: WebSocket, frame: Uint8Array | string): boolean {
    const nowMs = Date.now()
    return (
      this.isAlive(socket, nowMs) && this.#guard.maySend(socket, frame.length, nowMs) && sendTo(socket, frame)
    )
  }

  /** Closes the socket if its access has ended, or if it has been silent for too long. */
  isAlive(socket: WebSocket, nowMs = Date.now()): boolean {
    const attachment = this.#open.get(socket)
    if (attachment === undefined || !this.#guard.hasAccess(socket, nowMs)) return false
    if (nowMs - attachment.heardAtMs < this.#silenceMs) return true
    attachment.heardAtMs = this.#ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? 0
    if (nowMs - attachment.heardAtMs < this.#silenceMs) return true
    this.refuse(socket, 'vanished')
    return false
  }

  refuse(socket: WebSocket, code: RefusalCode): void {
    if (code === 'malformed') this.#guard.reportMalformed(socket)
    this.close(socket, CLOSE_CODE_BASE + REFUSAL[code], code, code)
  }

  close(socket: WebSocket, code: number, reason: string, refusal?: RefusalCode): void {
    // The constructor may not have seen a socket whose close event woke the object.
    const attachment = this.#open.get(socket) ?? (socket.deserializeAttachment() as Attachment<Saved> | null)
    this.#open.delete(socket)
    this.#guard.delete(socket)
    socket.serializeAttachment(null)
    answerClose(socket, code, reason)
    if (attachment?.saved !== undefined) this.#onLeave(socket, attachment.saved, code, refusal)
  }

  #add(socket: WebSocket, attachment: Attachment<Saved>): void {
    this.#open.set(socket, attachment)
    this.#guard.add(socket, attachment)
  }
}
