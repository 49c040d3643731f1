// Emits this tab's `receipt` events, which tell the application what became of the messages that it
// has sent. Each is emitted once, and those for one recipient stay in order.
//
// The *leader* is the one tab of this device that stores mail. It keeps each receipt until a tab
// has *settled* it, by emitting it or by finding that the application should not get it. Until
// then, it announces the receipt again whenever a listener is added.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import type { ChannelReceipt } from '../../protocol/mail/routing.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import type { TabContext } from './tab-context.ts'

/** How many settled receipts a tab remembers, because a new leader repeats the latest ones. */
const SETTLED_MAX = 4_096

export class ReceiptEvents {
  readonly #context: TabContext
  readonly #settled = new BoundedMap<string, true>(SETTLED_MAX)
  readonly #queuesByRecipient = new OrderedTasks()
  /** The receipts that are waiting for their turn in those queues. */
  readonly #queued = new Set<string>()

  constructor(context: TabContext) {
    this.#context = context
  }

  /** Asks the leader for the stored receipts of the channels that have a listener. */
  requestStored(): void {
    for (const channel of this.#context.channels.channelsWithListener('receipt')) {
      this.#context.toLeader({ kind: 'replayReceipts', channel })
    }
  }

  /** Emits a receipt when its turn comes. Without a listener, it stays with the leader. */
  enqueue(receipt: ChannelReceipt): void {
    const { id, to, state, channel } = receipt
    const key = receiptKey(id, state)

    // The application is not told about the copies that `copyToSelf` sends to our other devices.
    const isForOwnCopy = to === this.#context.host.self.id
    if (isForOwnCopy || this.#settled.has(key)) {
      this.settle(receipt)
      return
    }

    if (this.#queued.has(key) || !this.#hasListener(channel)) {
      return
    }

    // The application may take the message's id from the result of `send()`, so we let the code
    // that awaits that call run first.
    const afterSendResolves = sleep(0)
    const findingUser = this.#findUserId(receipt)

    // A message to a user who was never found has no recipient, and so gets a queue of its own.
    const queueKey = to ?? id

    this.#queued.add(key)
    void this.#queuesByRecipient.run(queueKey, async () => {
      const [userId] = await Promise.all([findingUser, afterSendResolves])
      this.#queued.delete(key)
      this.#emitIfStillWanted(receipt, userId)
    })
  }

  /** Keeps this tab from emitting the receipt from now on, and has the leader delete it. */
  settle({ id, state, order: receiptNumber }: ChannelReceipt): void {
    this.#settled.set(receiptKey(id, state), true)

    // Only the receipts that the leader has stored have a number.
    if (receiptNumber !== undefined) {
      this.#context.toLeader({ kind: 'deleteReceipt', receiptNumber })
    }
  }

  #emitIfStillWanted(receipt: ChannelReceipt, userId: string | undefined): void {
    const { id, to, state, channel, error } = receipt

    // `handled` is a message's last receipt, so a `delivered` that is replayed later is obsolete.
    const isObsolete = this.#settled.has(receiptKey(id, 'handled'))
    if (isObsolete) {
      this.settle(receipt)
      return
    }

    // The listener may have been removed while we waited.
    if (this.#hasListener(channel)) {
      this.settle(receipt)
      this.#context.channels.emitReceipt(
        { id, to, userId, state, ...(error && { error }) },
        channel,
      )
    }
  }

  async #findUserId({ to, userId }: ChannelReceipt): Promise<string | undefined> {
    if (userId !== undefined || to === undefined) {
      return userId
    }

    return this.#context.userLookups.tryFindUserId(to)
  }

  #hasListener(channel: string): boolean {
    const { host, channels } = this.#context
    return !host.signal.aborted && channels.channelsWithListener('receipt').includes(channel)
  }
}

function receiptKey(id: string, state: ChannelReceipt['state']): string {
  return `${id} ${state}`
}
