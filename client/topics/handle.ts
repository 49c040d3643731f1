
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { Listeners } from '../core/index.ts'
import type { Topic, TopicEvents, TopicMessageInfo } from './api.ts'

/**
 * The most messages that are buffered until the first listener is added. Beyond that, the oldest is dropped
 * and the topic emits `missed`.
 */
const WAITING_MAX = 100

export interface SharedTopic extends Pick<Topic, 'name' | 'state' | 'size' | 'send'> {
  /** Ends the subscription if this was its last handle. */
  release(handle: TopicHandle): Promise<void>
}

/**
 * Backs the `Topic` that one call of `openTopic` returns. Handles of the same topic share a subscription, but
 * close independently.
 */
export class TopicHandle {
  readonly api: Topic
  readonly listeners = new Listeners<TopicEvents<unknown>>('topic', ['message', 'missed', 'size', 'state'])
  readonly #waiting: [message: unknown, info: TopicMessageInfo][] = []
  /** Like messages, `missed` waits for its first listener. */
  #hasMissed = false
  #isClosed = false

  constructor(shared: SharedTopic) {
    const state = () => (this.#isClosed ? 'closed' : shared.state)
    const close = async () => {
      const released = shared.release(this)
      this.end()
      await released
    }
    this.api = {
      name: shared.name,
      get state() {
        return state()
      },
      get size() {
        return shared.size
      },
      send: (message, options) =>
        this.#isClosed ? Promise.reject(closedError(shared.name)) : shared.send(message, options),
      on: (event, listener) => {
        const remove = this.listeners.add(event, listener)
        // In a microtask, because the caller of `on()` may not be ready before it returns.
        queueMicrotask(() => this.#deliverWaiting())
        return remove
      },
      close,
      [Symbol.asyncDispose]: close,
    }
  }

  deliver(message: unknown, info: TopicMessageInfo): void {
    this.#waiting.push([message, info])
    if (this.#waiting.length > WAITING_MAX) {
      this.#waiting.shift()
      this.#hasMissed = true
    }
    // Wait for a message listener. Otherwise, every further message would emit `missed` again.
    if (this.listeners.has('message')) this.#deliverWaiting()
  }

  missed(): void {
    this.#hasMissed = true
    this.#deliverWaiting()
  }

  end(error?: WaypostError): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.listeners.emit('state', 'closed', error)
  }

  #deliverWaiting(): void {
    while (this.listeners.has('message') && !this.#isClosed) {
      const next = this.#waiting.shift()
      if (next === undefined) break
      this.listeners.emit('message', ...next)
    }
    if (!this.#hasMissed || this.#isClosed || !this.listeners.has('missed')) return
    this.#hasMissed = false
    this.listeners.emit('missed')
  }
}

export function closedError(name: string): WaypostError {
  return new WaypostError('closed', `the topic '${name}' is closed`, { hint: 'Call `openTopic` again.' })
}
