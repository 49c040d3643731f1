// Holds the requests to send that have not been granted yet. Each waits twice: first until the time
// that the limits of its receiver allow, and then for its part of the total upload (shares.ts).

import { NEVER } from '../../core/base/units.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Shares } from './shares.ts'
import type { SendRequest } from './types.ts'

export class SendQueue {
  /** The requests in their first wait, sorted by the time at which it ends. */
  readonly #delayed: { readonly request: SendRequest; readonly untilMs: number }[] = []
  readonly #shares: Shares

  constructor(settings: ConnectionSettings) {
    this.#shares = new Shares(settings)
  }

  get length(): number {
    return this.#delayed.length + this.#shares.length
  }

  /** When to call `takeReady` next, or `NEVER` if the queue is empty. */
  get readyAtMs(): number {
    return Math.min(this.#delayed[0]?.untilMs ?? NEVER, this.#shares.readyAtMs)
  }

  /** Inserts the request behind all others that may be sent by the same time. */
  push(request: SendRequest, notBeforeMs: number): void {
    const index = this.#delayed.findLastIndex(({ untilMs }) => untilMs <= notBeforeMs) + 1
    this.#delayed.splice(index, 0, { request, untilMs: notBeforeMs })
  }

  /** Removes and returns requests that may be sent now. */
  takeReady(nowMs: number): SendRequest[] {
    const firstNotDue = this.#delayed.findIndex(({ untilMs }) => untilMs > nowMs)
    const dueCount = firstNotDue < 0 ? this.#delayed.length : firstNotDue
    for (const { request } of this.#delayed.splice(0, dueCount)) {
      this.#shares.push(request)
    }

    return this.#shares.takeReady(nowMs)
  }
}
