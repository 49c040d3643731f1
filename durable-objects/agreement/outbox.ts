// Paces the frames that agreement-log.ts sends to its sockets. The platform copies a frame for each
// socket, and 400 copies of a large frame, such as a decision with all its votes, would not fit in
// memory. Each socket therefore has a queue, in which a large frame waits while too many earlier
// large frames are still unread. A timer retries the queues until they are empty.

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
  findSource(socket: WebSocket): string | undefined
  send(socket: WebSocket, frame: Uint8Array): void
  /** Called when too many bytes are queued for the socket. */
  overflowed(socket: WebSocket): void
}

interface SocketQueue {
  readonly frames: Uint8Array[]
  bytes: number
}

/** A large frame that we have sent, and that its socket may still be buffering. */
interface UnreadFrame {
  readonly socket: WebSocket
  /** The IP address or peer whose limit the frame counts against. */
  readonly source: string
  readonly bytes: number
  /** When the frame stops counting, even if it is still unread. */
  readonly untilMs: number
}

export class Outbox {
  readonly #owner: OutboxOwner
  readonly #queues = new Map<WebSocket, SocketQueue>()
  /** The sockets for which each frame has been queued, so that none gets the same frame twice. */
  readonly #receivers = new WeakMap<Uint8Array, WeakSet<WebSocket>>()
  /** The task to run for each socket once it is no longer busy. */
  readonly #retries = new Map<WebSocket, () => unknown>()
  #unread: UnreadFrame[] = []
  /** The bytes in `#unread`, in total and per address. */
  #unreadBytes = 0
  readonly #unreadBytesBySource = new Map<string, number>()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(owner: OutboxOwner) {
    this.#owner = owner
  }

  /** Queues the frame for each socket that has not had it yet, and sends what need not wait. */
  add(frame: Uint8Array, sockets: readonly WebSocket[]): void {
    const receivers = this.#receivers.get(frame) ?? new WeakSet()
    this.#receivers.set(frame, receivers)

    const recipients = sockets.filter((socket) => !receivers.has(socket))
    for (const socket of recipients) {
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
    return this.#queues.has(socket) || this.#isAtUnreadLimit(this.#owner.findSource(socket) ?? '')
  }

  /**
   * Runs the task once the socket is no longer busy, replacing any earlier task for that socket.
   */
  retry(socket: WebSocket, task: () => unknown): void {
    this.#retries.set(socket, task)
    this.#checkLater()
  }

  #flush(): void {
    this.#recountUnread()

    for (const [socket, queue] of this.#queues) {
      const source = this.#owner.findSource(socket)
      if (source !== undefined) {
        this.#sendQueued(socket, source, queue)
      }

      const isClosed = source === undefined
      if (queue.frames.length === 0 || isClosed) {
        this.#queues.delete(socket)
      }
    }

    this.#checkLater()
  }

  /** Sends a socket's frames in order, and stops at the first large one that has to wait. */
  #sendQueued(socket: WebSocket, source: string, queue: SocketQueue): void {
    while (queue.frames[0] !== undefined) {
      const [frame] = queue.frames

      if (frame.length > OUTBOX.smallFrameBytes) {
        if (this.#isAtUnreadLimit(source)) {
          return
        }

        const untilMs = Date.now() + OUTBOX.waitMaxMs
        this.#countUnread({ socket, source, bytes: frame.length, untilMs })
      }

      queue.frames.shift()
      queue.bytes -= frame.length
      this.#owner.send(socket, frame)
    }
  }

  /** Forgets the frames that have been read, or that have delayed others for long enough. */
  #recountUnread(): void {
    const previous = this.#unread
    this.#unread = []
    this.#unreadBytes = 0
    this.#unreadBytesBySource.clear()

    for (const unread of previous) {
      if (unread.socket.bufferedAmount > 0 && Date.now() < unread.untilMs) {
        this.#countUnread(unread)
      }
    }
  }

  #countUnread(unread: UnreadFrame): void {
    const { source, bytes } = unread

    this.#unread.push(unread)
    this.#unreadBytes += bytes
    this.#unreadBytesBySource.set(source, (this.#unreadBytesBySource.get(source) ?? 0) + bytes)
  }

  #isAtUnreadLimit(source: string): boolean {
    const sourceBytes = this.#unreadBytesBySource.get(source) ?? 0
    return this.#unreadBytes >= OUTBOX.unreadMax || sourceBytes >= OUTBOX.addressUnreadMax
  }

  /** Polls while anything is waiting, because a socket has no event for its buffer draining. */
  #checkLater(): void {
    if (this.#queues.size === 0 && this.#retries.size === 0) {
      return
    }

    this.#timer ??= setTimeout(() => {
      this.#timer = undefined
      this.#flush()

      const due = [...this.#retries].filter(([socket]) => !this.isBusy(socket))
      for (const [socket, task] of due) {
        this.#retries.delete(socket)
        task()
      }
    }, OUTBOX.checkEveryMs)
  }
}
