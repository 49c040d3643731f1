// Emits this tab's `receipt` events, which tell the application what became of the messages that it
// has sent. Each is emitted once, and those for one recipient stay in order.
//
// The *leader* is the one tab of this device that stores mail. It keeps each receipt until some tab
// *dismisses* it, and announces it again when a listener is added.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { ChannelReceipt } from '../../protocol/mail/routing.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import type { TabContext } from './tab-context.ts'

/** How many dismissed receipts a tab remembers, because a new leader repeats the latest ones. */
const DISMISSED_MAX = 4_096

export class ReceiptEvents {
  readonly #context: TabContext
  readonly #dismissed = new BoundedMap<string, true>(DISMISSED_MAX)
  readonly #queuesByRecipient = new OrderedTasks()
  /** The receipts that are waiting for their turn in those queues. */
  readonly #queued = new Set<string>()

  constructor(context: TabContext) {
    this.#context = context
  }

  /** Asks the leader for the stored receipts of the channels that have a listener. */
  requestStored(): void {
    for (const channel of this.#context.port.channelsWithListener('receipt')) {
      this.#context.toLeader({ kind: 'replayReceipts', channel })
    }
  }

  /** Emits a receipt. Without a listener, it stays with the leader until there is one. */
  report(receipt: ChannelReceipt): void {
    const { host, port, userLookups } = this.#context
    const { id, to, state, channel } = receipt
    const key = receiptKey(id, state)

    // The application is not told about the copies that `copyToSelf` sends to our other devices.
    if (to === host.self.id || this.#dismissed.has(key)) {
      this.dismiss(receipt)
      return
    }

    if (this.#queued.has(key) || !this.#hasListener(channel)) {
      return
    }

    // The application may take the message's id from the result of `send()`, so let the code that
    // awaits that call run first.
    const userLookup = receipt.userId ?? (to && userLookups.tryFindUserId(to))
    const ready = Promise.all([userLookup, sleep(0)])

    this.#queued.add(key)
    void this.#queuesByRecipient.run(to ?? id, async () => {
      const [userId] = await ready
      this.#queued.delete(key)

      // `handled` is a message's last receipt, so a `delivered` that is replayed later is dropped.
      if (this.#dismissed.has(receiptKey(id, 'handled'))) {
        this.dismiss(receipt)
      } else if (this.#hasListener(channel)) {
        this.dismiss(receipt)
        port.emitReceipt({ id, to, userId, state }, channel)
      }
    })
  }

  /** Makes sure that a receipt is not emitted again, and lets the leader delete it. */
  dismiss({ id, state, order }: ChannelReceipt): void {
    this.#dismissed.set(receiptKey(id, state), true)

    const isStored = order !== undefined
    if (isStored) {
      this.#context.toLeader({ kind: 'deleteReceipt', order })
    }
  }

  #hasListener(channel: string): boolean {
    const { host, port } = this.#context
    return !host.signal.aborted && port.channelsWithListener('receipt').includes(channel)
  }
}

function receiptKey(id: string, state: ChannelReceipt['state']): string {
  return `${id} ${state}`
}
