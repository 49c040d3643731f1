// The response body of a tunnel: a stream of server-sent events. Events wait in our own queue until
// the client reads them, so that they can be counted and dropped.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import {
  encodeEvent,
  TUNNEL_HEARTBEAT_MS,
  type TunnelEvent,
} from '../../../protocol/core/edge/tunnel/events.ts'

/** A server-sent comment, which clients ignore. */
const HEARTBEAT = ':\n\n'

interface StreamListener {
  /** Called right before each write to the client, including heartbeats and the end. */
  onWrite?(): void
  /** Called when the stream has ended, and the client has read everything. */
  onFinished?(): void
  /** Called when the client has stopped reading. */
  onCancel(): void
}

export class EventStream {
  readonly body: ReadableStream<Uint8Array>
  readonly #listener: StreamListener
  #unread: string[] = []
  #unreadLength = 0
  #hasEnded = false
  #wakeReader = () => {}

  constructor(listener: StreamListener) {
    this.#listener = listener
    this.body = new ReadableStream<Uint8Array>(
      { pull: (controller) => this.#pull(controller), cancel: () => listener.onCancel() },
      { highWaterMark: 0 },
    )
  }

  /** The number of characters that the client has not read yet. */
  get unreadLength(): number {
    return this.#unreadLength
  }

  /** Queues an event, unless the stream has ended. */
  push(event: TunnelEvent): void {
    if (this.#hasEnded) {
      return
    }

    const text = `data: ${encodeEvent(event)}\n`
    this.#unread.push(text)
    this.#unreadLength += text.length
    this.#wakeReader()
  }

  /** Ends the stream after the events that are queued. */
  end(): void {
    this.#hasEnded = true
    this.#wakeReader()
  }

  /** Drops the queued events and ends the stream. It wakes nothing, so any request may call it. */
  discard(): void {
    this.#hasEnded = true
    this.#unread = []
    this.#unreadLength = 0
  }

  /** Hands over only one event, because data that the runtime has pulled is no longer counted. */
  async #pull(controller: ReadableStreamDefaultController<Uint8Array>): Promise<void> {
    if (this.#unread.length === 0 && !this.#hasEnded) {
      await this.#waitForEventOrHeartbeat()
    }

    const text = this.#unread.shift()
    this.#unreadLength -= text?.length ?? 0
    this.#listener.onWrite?.()

    if (text === undefined && this.#hasEnded) {
      this.#listener.onFinished?.()
      controller.close()
    } else {
      controller.enqueue(utf8(text ?? HEARTBEAT))
    }
  }

  async #waitForEventOrHeartbeat(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = setTimeout(() => resolve(), TUNNEL_HEARTBEAT_MS)
    this.#wakeReader = resolve

    await promise
    clearTimeout(timer)
  }
}
