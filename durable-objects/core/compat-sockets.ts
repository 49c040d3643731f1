// The sockets of another library's clients in one object. Limits their number and rates, ends
// their access on time, and keeps a value for each socket during hibernation.

import { SOCKET_EXPIRY_HEADER } from '../../protocol/core/access/socket-expiry.ts'
import { FULL, type Rate, take } from '../../protocol/core/rate-limit/token-bucket.ts'
import { CLOSE_CODE_BASE, REFUSAL, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { addressTags, answerClose, isAtConnectionLimit, sendTo } from './websocket.ts'

interface Limits {
  readonly socketsMax: number
  readonly frameLengthMax: number
  readonly frames: Rate
  readonly bytes: Rate
}

interface Attachment<Saved> {
  readonly untilMs: number
  saved?: Saved
  /** The token buckets. */
  frames: number
  bytes: number
}

export class CompatSockets<Saved> {
  readonly #ctx: DurableObjectState
  readonly #limits: Limits
  readonly #onLeave: (socket: WebSocket, saved: Saved) => void
  readonly #open = new Map<WebSocket, Attachment<Saved>>()

  constructor(ctx: DurableObjectState, limits: Limits, onLeave: (socket: WebSocket, saved: Saved) => void) {
    this.#ctx = ctx
    this.#limits = limits
    this.#onLeave = onLeave
    for (const socket of ctx.getWebSockets()) {
      const attachment = socket.deserializeAttachment() as Attachment<Saved> | null
      if (attachment !== null) this.#open.set(socket, attachment)
    }
  }

  get all(): readonly WebSocket[] {
    return [...this.#open.keys()]
  }

  accept({ headers }: Request, perAddressMax: number, onOpen?: (socket: WebSocket) => void): Response {
    const { 0: client, 1: socket } = new WebSocketPair()
    const tags = addressTags(headers)
    if (this.#open.size >= this.#limits.socketsMax || isAtConnectionLimit(this.#ctx, tags, perAddressMax)) {
      socket.accept()
      socket.close(CLOSE_CODE_BASE + REFUSAL['edge-busy'], 'edge-busy')
    } else {
      const attachment = { untilMs: Number(headers.get(SOCKET_EXPIRY_HEADER)), frames: FULL, bytes: FULL }
      this.#ctx.acceptWebSocket(socket, [...tags])
      socket.serializeAttachment(attachment)
      this.#open.set(socket, attachment)
      onOpen?.(socket)
    }
    return new Response(null, { status: 101, webSocket: client })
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

  /** Counts a frame against the socket's limits. Returns false if the socket is closed afterwards. */
  charge(socket: WebSocket, length: number): boolean {
    const attachment = this.#withAccess(socket)
    if (attachment === undefined) return false
    const frames = take(attachment.frames, this.#limits.frames, 1, Date.now())
    const bytes = take(attachment.bytes, this.#limits.bytes, length, Date.now())
    const isTooLarge = length > this.#limits.frameLengthMax
    if (isTooLarge || !frames.ok || !bytes.ok) {
      this.refuse(socket, isTooLarge ? 'too-large' : 'rate-limited')
      return false
    }
    attachment.frames = frames.paidUntilMs
    attachment.bytes = bytes.paidUntilMs
    return true
  }

  send(socket: WebSocket, frame: Uint8Array | string): void {
    if (this.#withAccess(socket) !== undefined) sendTo(socket, frame)
  }

  refuse(socket: WebSocket, code: RefusalCode): void {
    this.close(socket, CLOSE_CODE_BASE + REFUSAL[code], code)
  }

  close(socket: WebSocket, code: number, reason: string): void {
    // The constructor may not have seen a socket whose close event woke the object.
    const attachment = socket.deserializeAttachment() as Attachment<Saved> | null
    this.#open.delete(socket)
    socket.serializeAttachment(null)
    answerClose(socket, code, reason)
    if (attachment?.saved !== undefined) this.#onLeave(socket, attachment.saved)
  }

  #withAccess(socket: WebSocket): Attachment<Saved> | undefined {
    const attachment = this.#open.get(socket)
    if (attachment === undefined || Date.now() < attachment.untilMs) return attachment
    this.refuse(socket, 'lease-ended')
    return undefined
  }
}
