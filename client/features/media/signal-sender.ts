// Sends the signals that negotiate a call over the link to the other end. A link refuses messages
// while its queue is full. Nothing else would repeat a refused answer or ICE candidate, so this
// class holds it, together with all later signals, and tries again in the same order.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Endpoint, FeatureHost } from '../../host/index.ts'

const RETRY_MS = 1_000
/** One negotiation takes a few dozen signals. Beyond this number, further ones are lost. */
const HELD_SIGNALS_MAX = 100

export class SignalSender {
  readonly #endpoint: Endpoint
  readonly #host: FeatureHost
  readonly #reportFailure: (error: unknown) => void
  /** The signals that wait for the next attempt, oldest first. */
  readonly #held: Uint8Array[] = []
  #retryTimer: ReturnType<typeof setTimeout> | undefined
  #isClosed = false

  constructor(endpoint: Endpoint, host: FeatureHost) {
    this.#endpoint = endpoint
    this.#host = host
    this.#reportFailure = host.report.failure('sending the signal of a call')
  }

  send(signal: Uint8Array): void {
    if (this.#held.length > 0) {
      return this.#hold(signal)
    }

    this.#host.peers.send(this.#endpoint, signal).catch((error) => this.#onFailure(signal, error))
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#retryTimer)
  }

  #onFailure(signal: Uint8Array, error: unknown): void {
    const code = error instanceof WaypostError ? error.code : undefined

    // Once an interrupted link is back, the call repeats whatever it still needs.
    if (code === 'peer-unreachable' || this.#isClosed) {
      return
    }

    if (code === 'queue-full') {
      this.#hold(signal)
    } else {
      this.#reportFailure(error)
    }
  }

  #hold(signal: Uint8Array): void {
    if (this.#held.length >= HELD_SIGNALS_MAX) {
      const problem = `${HELD_SIGNALS_MAX} signals to ${this.#endpoint.id} are waiting`
      return this.#reportFailure(
        new WaypostError('queue-full', problem, {
          hint: 'Wait until the peer is reachable before you change the call again.',
        }),
      )
    }

    this.#held.push(signal)
    this.#retryTimer ??= setTimeout(() => this.#retry(), RETRY_MS)
  }

  #retry(): void {
    this.#retryTimer = undefined

    for (const signal of this.#held.splice(0)) {
      this.send(signal)
    }
  }
}
