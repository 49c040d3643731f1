// Paces the frames that agreement-log.ts sends to its sockets. The platform copies a frame for each
// socket, and 400 copies of a large frame, such as a decision with all its votes, would not fit in
// memory. Each socket therefore has a queue, in which a large frame waits while too many earlier
// large frames are still unread. A timer retries the queues until they are empty.

import { KIB, MIB } from '../../../protocol/core/base/units.ts'

const PACING = {
  /** Frames up to this size never wait for other sockets. */
  smallFrameBytes: 32 * KIB,
  /**
   * Limits on the unread bytes of large frames, in total and per source (see `findSource`). A
   * large frame waits while the total or its recipient's source is at the limit.
   */
  unreadBytesMax: 24 * MIB,
  sourceUnreadBytesMax: 12 * MIB,
  /** A frame that stays unread for this long no longer delays frames for other sockets. */
  waitMaxMs: 4_000,
  pollIntervalMs: 20,
  /**
   * Maximum number of bytes queued per socket. A socket that exceeds it is closed with
   * `slow-reader`.
   */
  queueBytesMax: 8 * MIB,
} as const

interface PacerOwner {
  /**
   * Returns the socket's *source*, which is the IP address or peer that it belongs to, or undefined
   * if the socket is closed.
   */
  findSource(socket: WebSocket): string | undefined
  send(socket: WebSocket, frame: Uint8Array): void
  /** Must close the socket, for which too many bytes are queued. We then discard its queue. */
  onOverflow(socket: WebSocket): void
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

export class FramePacer {
  readonly #owner: PacerOwner
  readonly #queues = new Map<WebSocket, SocketQueue>()
  /** The sockets for which each frame has been queued, so that none gets the same frame twice. */
  readonly #queuedFor = new WeakMap<Uint8Array, WeakSet<WebSocket>>()
  /** The task to run for each socket once it is no longer busy. */
  readonly #deferredTasks = new Map<WebSocket, () => unknown>()
  #unread: UnreadFrame[] = []
  /** The bytes in `#unread`, in total and per source. */
  #unreadBytes = 0
  readonly #unreadBytesBySource = new Map<string, number>()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(owner: PacerOwner) {
    this.#owner = owner
  }

  /** Queues the frame for each socket that has not had it yet, and sends what need not wait. */
  add(frame: Uint8Array, sockets: readonly WebSocket[]): void {
    const queuedFor = this.#queuedFor.get(frame) ?? new WeakSet()
    this.#queuedFor.set(frame, queuedFor)

    const recipients = sockets.filter((socket) => !queuedFor.has(socket))
    for (const socket of recipients) {
      const queue = this.#queues.get(socket) ?? { frames: [], bytes: 0 }
      queuedFor.add(socket)

      if (queue.bytes > PACING.queueBytesMax) {
        this.#owner.onOverflow(socket)
      }

      queue.frames.push(frame)
      queue.bytes += frame.length
      this.#queues.set(socket, queue)
    }

    this.#flush()
  }

  /** Returns true if a large frame for this socket might have to wait. */
  isBusy(socket: WebSocket): boolean {
    if (this.#queues.has(socket)) {
      return true
    }

    // A closed socket has no source, so only the limit on the total applies to it.
    const source = this.#owner.findSource(socket) ?? ''
    return this.#isAtUnreadLimit(source)
  }

  /**
   * Runs the task once the socket is no longer busy, replacing any earlier task for that socket.
   */
  runWhenFree(socket: WebSocket, task: () => unknown): void {
    this.#deferredTasks.set(socket, task)
    this.#pollLater()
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

    this.#pollLater()
  }

  /** Sends a socket's frames in order, and stops at the first large one that has to wait. */
  #sendQueued(socket: WebSocket, source: string, queue: SocketQueue): void {
    while (queue.frames[0] !== undefined) {
      const [frame] = queue.frames

      if (frame.length > PACING.smallFrameBytes) {
        if (this.#isAtUnreadLimit(source)) {
          return
        }

        const untilMs = Date.now() + PACING.waitMaxMs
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
    return this.#unreadBytes >= PACING.unreadBytesMax || sourceBytes >= PACING.sourceUnreadBytesMax
  }

  /** Polls while anything is waiting, because a socket has no event for its buffer draining. */
  #pollLater(): void {
    if (this.#queues.size === 0 && this.#deferredTasks.size === 0) {
      return
    }

    this.#timer ??= setTimeout(() => {
      this.#timer = undefined
      this.#flush()

      const due = [...this.#deferredTasks].filter(([socket]) => !this.isBusy(socket))
      for (const [socket, task] of due) {
        this.#deferredTasks.delete(socket)
        task()
      }
    }, PACING.pollIntervalMs)
  }
}
