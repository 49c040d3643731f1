// Paces the frames that an agreement's log sends. The platform copies a frame for each socket, and
// 400 copies of a large certificate would not fit in memory. A large frame is therefore held back
// while too many earlier large frames are still unread.

import { KIB, MIB } from '../../protocol/core/base/units.ts'

const OUTBOX = {
  /** Frames up to this size never wait for other sockets. */
  smallFrameBytes: 32 * KIB,
  /**
   * Limits on the unread bytes of large frames, in total and per IP address. A large frame waits
   * while the total or its recipient's address is at the limit.
   */
  unreadMax: 24 * MIB,
  addressUnreadMax: 12 * MIB,
  /** A frame that stays unread for this long no longer delays frames for other sockets. */
  waitMaxMs: 4_000,
  checkEveryMs: 20,
  /**
   * Maximum number of bytes queued per socket. A socket that exceeds it is closed with
   * `slow-reader`.
   */
  queueBytesMax: 8 * MIB,
} as const

interface OutboxOwner {
  /**
   * Returns the IP address or peer that the socket belongs to, or undefined if the socket is
   * closed.
   */
  sourceOf(socket: WebSocket): string | undefined
  send(socket: WebSocket, frame: Uint8Array): void
  /** Called when too many bytes are queued for the socket. */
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
  /** Each frame is sent to a socket only once, however often the peer requests it. */
  readonly #receivers = new WeakMap<Uint8Array, WeakSet<WebSocket>>()
  readonly #retries = new Map<WebSocket, () => unknown>()
  #unread: Unread[] = []
  /** The bytes in `#unread`, in total and per address. */
  #total = 0
  readonly #ofSource = new Map<string, number>()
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

      if (queue.bytes > OUTBOX.queueBytesMax) {
        this.#owner.overflowed(socket)
      }

      queue.frames.push(frame)
      queue.bytes += frame.length
      this.#queues.set(socket, queue)
    }

    this.#flush()
  }

  /** Returns true if a large frame for this socket might have to wait. */
  isBusy(socket: WebSocket): boolean {
    return this.#queues.has(socket) || this.#isFull(this.#owner.sourceOf(socket) ?? '')
  }

  /**
   * Runs the task once the socket is no longer busy, replacing any earlier task for that socket.
   */
  retry(socket: WebSocket, task: () => unknown): void {
    this.#retries.set(socket, task)
    this.#checkLater()
  }

  #flush(): void {
    const before = this.#unread
    this.#unread = []
    this.#total = 0
    this.#ofSource.clear()

    for (const each of before) {
      if (each.socket.bufferedAmount > 0 && Date.now() < each.untilMs) {
        this.#count(each)
      }
    }

    for (const [socket, queue] of this.#queues) {
      const source = this.#owner.sourceOf(socket)
      while (source !== undefined && queue.frames[0] !== undefined) {
        const [frame] = queue.frames
        if (frame.length > OUTBOX.smallFrameBytes) {
          if (this.#isFull(source)) {
            break
          }

          this.#count({
            socket,
            source,
            bytes: frame.length,
            untilMs: Date.now() + OUTBOX.waitMaxMs,
          })
        }

        queue.frames.shift()
        queue.bytes -= frame.length
        this.#owner.send(socket, frame)
      }

      if (queue.frames.length === 0 || source === undefined) {
        this.#queues.delete(socket)
      }
    }

    this.#checkLater()
  }

  #count(unread: Unread): void {
    this.#unread.push(unread)
    this.#total += unread.bytes
    this.#ofSource.set(unread.source, (this.#ofSource.get(unread.source) ?? 0) + unread.bytes)
  }

  #isFull(source: string): boolean {
    return (
      this.#total >= OUTBOX.unreadMax ||
      (this.#ofSource.get(source) ?? 0) >= OUTBOX.addressUnreadMax
    )
  }

  #checkLater(): void {
    if (this.#queues.size + this.#retries.size === 0) {
      return
    }

    this.#timer ??= setTimeout(() => {
      this.#timer = undefined
      this.#flush()

      for (const [socket, task] of [...this.#retries].filter(([each]) => !this.isBusy(each))) {
        this.#retries.delete(socket)
        task()
      }
    }, OUTBOX.checkEveryMs)
  }
}
