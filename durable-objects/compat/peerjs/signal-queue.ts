// Holds the signals for a shard's offline peers for a few seconds, in case they are just
// connecting. It has no timer: expired signals are dropped whenever the queue is used.

import {
  PEERJS_QUEUE_LENGTH_MAX,
  PEERJS_QUEUED_FOR_MS,
  PEERJS_QUEUED_SIGNALS_MAX,
  type PeerjsSignal,
} from '../../../protocol/compat/peerjs/signals.ts'

export class SignalQueue {
  /** Each signal with its expiry time, oldest first. */
  readonly #signals = new Map<PeerjsSignal, number>()
  #totalLength = 0

  get size(): number {
    return this.#signals.size
  }

  /** Queues a signal, unless the queue is full. */
  add(signal: PeerjsSignal): 'queued' | 'dropped' {
    this.#dropExpired()

    const isFull =
      this.size >= PEERJS_QUEUED_SIGNALS_MAX || this.#totalLength >= PEERJS_QUEUE_LENGTH_MAX
    if (isFull) {
      return 'dropped'
    }

    this.#signals.set(signal, Date.now() + PEERJS_QUEUED_FOR_MS)
    this.#totalLength += signal.text.length
    return 'queued'
  }

  /** Sends the signals that wait for `dst`. A signal stays queued if `send` returns false. */
  flush(dst: string, send: (text: string) => boolean): void {
    this.#dropExpired()

    for (const signal of this.#signals.keys()) {
      if (signal.dst === dst && send(signal.text)) {
        this.#remove(signal)
      }
    }
  }

  /** Removes the signals from `src` to `dst`, and returns whether there were any. */
  withdraw(src: string, dst: string): boolean {
    const signals = [...this.#signals.keys()].filter(
      (signal) => signal.src === src && signal.dst === dst,
    )
    for (const signal of signals) {
      this.#remove(signal)
    }

    this.#dropExpired()
    return signals.length > 0
  }

  #dropExpired(): void {
    const nowMs = Date.now()
    for (const [signal, untilMs] of this.#signals) {
      if (nowMs >= untilMs) {
        this.#remove(signal)
      }
    }
  }

  #remove(signal: PeerjsSignal): void {
    this.#signals.delete(signal)
    this.#totalLength -= signal.text.length
  }
}
