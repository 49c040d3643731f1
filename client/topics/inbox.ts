// Holds the messages of one topic handle until the application has added a listener for them.

import type { OpenHandle } from '../core/index.ts'
import type { TopicEvents, TopicMessageInfo } from './api.ts'

/**
 * Maximum number of messages that are buffered until the first listener is added. Beyond that, the
 * oldest is dropped and the topic emits `missed`.
 */
const WAITING_MAX = 100

export class TopicInbox {
  readonly #handle: OpenHandle<TopicEvents<unknown>>
  readonly #waiting: { readonly message: unknown; readonly info: TopicMessageInfo }[] = []
  /** Like messages, the `missed` event is buffered until the application adds a listener for it. */
  #hasMissed = false

  constructor(handle: OpenHandle<TopicEvents<unknown>>) {
    this.#handle = handle
    handle.onListener = () => this.#deliverWaiting()
  }

  deliver(message: unknown, info: TopicMessageInfo): void {
    this.#waiting.push({ message, info })

    if (this.#waiting.length > WAITING_MAX) {
      this.#waiting.shift()
      this.#hasMissed = true
    }

    // Do nothing until there is a message listener. Otherwise, once the buffer is full, every
    // further message would emit `missed` again.
    if (this.#handle.listeners.has('message')) {
      this.#deliverWaiting()
    }
  }

  reportMissed(): void {
    this.#hasMissed = true
    this.#deliverWaiting()
  }

  #deliverWaiting(): void {
    const { listeners, signal } = this.#handle
    while (listeners.has('message') && !signal.aborted) {
      const next = this.#waiting.shift()
      if (next === undefined) {
        break
      }

      listeners.emit('message', next.message, next.info)
    }

    if (this.#hasMissed && listeners.has('missed') && !signal.aborted) {
      this.#hasMissed = false
      listeners.emit('missed')
    }
  }
}
