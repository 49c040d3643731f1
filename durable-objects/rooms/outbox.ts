// The frames that are on their way to one member of a room: those that wait to be sent as one
// WebSocket message, and the number of bytes that the member has not acknowledged yet.

import { packMessages } from '../../protocol/core/wire/batch.ts'

/** Most members receive the same broadcast frames, so we remember the last result of packing. */
export class PackCache {
  #frames: readonly Uint8Array[] = []
  #messages: readonly Uint8Array[] = []

  pack(frames: readonly Uint8Array[]): readonly Uint8Array[] {
    const previous = this.#frames
    const isSame =
      frames.length === previous.length && frames.every((frame, i) => frame === previous[i])
    if (!isSame) {
      this.#frames = frames
      this.#messages = packMessages(frames)
    }

    return this.#messages
  }

  clear(): void {
    this.#frames = []
    this.#messages = []
  }
}

export class MemberOutbox {
  readonly #send: (message: Uint8Array) => void
  #queue: Uint8Array[] = []
  #unreadBytes = 0

  constructor(send: (message: Uint8Array) => void) {
    this.#send = send
  }

  get queuedFrames(): number {
    return this.#queue.length
  }

  /** Hibernation resets this, but by then the member has either read the bytes or disconnected. */
  get unreadBytes(): number {
    return this.#unreadBytes
  }

  push(frame: Uint8Array): void {
    this.#unreadBytes += frame.length
    this.#queue.push(frame)
  }

  /** Called when the member reports that it has read this many more bytes. */
  reduceUnread(bytes: number): void {
    this.#unreadBytes = Math.max(0, this.#unreadBytes - bytes)
  }

  /** Sends the queued frames, and returns the number of WebSocket messages that this took. */
  flush(cache: PackCache): number {
    if (this.#queue.length === 0) {
      return 0
    }

    // Fast path: most members are sent one frame, which needs no packing and no new queue.
    if (this.#queue.length === 1) {
      this.#send(this.#queue.pop() as Uint8Array)
      return 1
    }

    const frames = this.#queue
    this.#queue = []

    const messages = cache.pack(frames)
    for (const message of messages) {
      this.#send(message)
    }

    return messages.length
  }
}
