// Received messages that the application has not handled. It gets them by priority, and within a priority in the order of arrival.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { Queue } from '../../protocol/core/base/queue.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { InRecord } from './storage.ts'

/** Messages that the application may handle at once. The limit keeps handlers that never settle from taking all of them. */
const HANDLING_MAX = 64

export interface InboxMessage extends Omit<InRecord, 'from'> {
  readonly from: PeerId
  /** Its number in the storage. */
  readonly order: number
}

export class Inbox {
  /** One for each priority, the most urgent first. */
  readonly #queues: readonly Queue<InboxMessage>[] = PRIORITIES.map(() => new Queue())
  #waiting = 0
  #handling = 0
  #bytes = 0
  #isDraining = false

  get size(): number {
    return this.#waiting + this.#handling
  }

  get bytes(): number {
    return this.#bytes
  }

  add(messages: readonly InboxMessage[]): void {
    for (const message of messages) {
      this.#queues[PRIORITIES.indexOf(message.priority)]?.push(message)
      this.#waiting++
      this.#bytes += message.data.length
    }
  }

  /** Calls `deliver` for each message while `isReady`. Continues when the promise that `deliver` returned settles. */
  drain(isReady: () => boolean, deliver: (message: InboxMessage) => Promise<unknown> | undefined): void {
    if (this.#isDraining) return
    this.#isDraining = true
    while (this.#handling < HANDLING_MAX && this.#waiting > 0 && isReady()) {
      const message = this.#queues.find(({ length }) => length > 0)?.shift() as InboxMessage
      this.#waiting--
      this.#handling++
      const finish = () => {
        this.#handling--
        this.#bytes -= message.data.length
      }
      const handled = deliver(message)
      const settled = () => {
        finish()
        this.drain(isReady, deliver)
      }
      if (handled === undefined) finish()
      else void handled.then(settled, settled)
    }
    this.#isDraining = false
  }
}
