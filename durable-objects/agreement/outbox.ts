// Sends one frame to many sockets. The platform copies a frame for each socket, and 400 certificates would not fit into the memory.
// So a large frame waits until other sockets have read theirs.

import { OUTBOX } from '../../protocol/agreement/limits.ts'

interface OutboxOwner {
  /** Returns the address of the socket, or undefined if it is closed. */
  sourceOf(socket: WebSocket): string | undefined
  send(socket: WebSocket, frame: Uint8Array): void
  /** Too many bytes wait for this socket. */
  overflowed(socket: WebSocket): void
}

interface Unread {
  readonly socket: WebSocket
  readonly source: string
  readonly bytes: number
  readonly untilMs: number
}

export class Outbox {
  readonly #owner: OutboxOwner
  readonly #queues = new Map<WebSocket, { readonly frames: Uint8Array[]; bytes: number }>()
  /** A socket gets a frame only once, however often its peer asks for it. */
  readonly #receivers = new WeakMap<Uint8Array, WeakSet<WebSocket>>()
  #unread: Unread[] = []
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(owner: OutboxOwner) {
    this.#owner = owner
  }

  add(frame: Uint8Array, sockets: readonly WebSocket[]): void {
    const receivers = this.#receivers.get(frame) ?? new WeakSet()
    this.#receivers.set(frame, receivers)
    for (const socket of sockets.filter((each) => !receivers.has(each))) {
      const queue = this.#queues.get(socket) ?? { frames: [], bytes: 0 }
      receivers.add(socket)
      queue.frames.push(frame)
      queue.bytes += frame.length
      this.#queues.set(socket, queue)
      if (queue.bytes > OUTBOX.queueBytesMax) this.#owner.overflowed(socket)
    }
    this.#flush()
  }

  #flush(): void {
    this.#unread = this.#unread.filter(
      ({ socket, untilMs }) => socket.bufferedAmount > 0 && Date.now() < untilMs,
    )
    const ofSource = new Map<string, number>()
    let total = 0
    const count = ({ source, bytes }: Unread) => {
      ofSource.set(source, (ofSource.get(source) ?? 0) + bytes)
      total += bytes
    }
    this.#unread.forEach(count)
    for (const [socket, queue] of this.#queues) {
      const source = this.#owner.sourceOf(socket)
      for (
        let frame = queue.frames[0];
        frame !== undefined && source !== undefined;
        frame = queue.frames[0]
      ) {
        if (frame.length > OUTBOX.smallFrameBytes) {
          if (total >= OUTBOX.unreadMax || (ofSource.get(source) ?? 0) >= OUTBOX.addressUnreadMax) break
          const unread = { socket, source, bytes: frame.length, untilMs: Date.now() + OUTBOX.waitMaxMs }
          this.#unread.push(unread)
          count(unread)
        }
        queue.frames.shift()
        queue.bytes -= frame.length
        this.#owner.send(socket, frame)
      }
      if (queue.frames.length === 0 || source === undefined) this.#queues.delete(socket)
    }
    if (this.#queues.size === 0) return
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined
      this.#flush()
    }, OUTBOX.checkEveryMs)
  }
}
