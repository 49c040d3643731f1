// Tells the application what became of the messages that it has sent.
//
// The leader's `Receipts` stores each receipt until a tab has settled it, by emitting it or by
// finding that the application should not get it. So an outcome is not lost to a reload, or because
// nobody was listening yet. Each tab's `ReceiptEvents` emits a receipt once, and keeps those for
// one recipient in order.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MS } from '../../../protocol/mail/limits.ts'
import type { Failure, ReceiptState } from '../../../protocol/mail/outbox/types.ts'
import type { ChannelReceipt } from '../../../protocol/mail/routing.ts'
import { nowMs } from '../../host/index.ts'
import { isSendOnly, type LeaderContext, OrderedTasks, type TabContext } from '../context.ts'
import { RECEIPTS, type StoredReceipt } from '../storage.ts'

/** An application may never listen for receipts, so we limit their age and their number. */
const RECEIPT_LIFETIME_MS = MAIL_TTL_MS
const RECEIPTS_MAX = 100_000
/**
 * Stored receipts may have expired while the application was closed. None is dropped for its age
 * during this time after the start, so that the application can still add its listeners.
 */
const STARTUP_GRACE_MS = MINUTE_MS

interface MessageOutcome {
  readonly message: {
    readonly id: string
    /** Absent if the message was for a user whose peer id we have never found. */
    readonly to?: PeerId | undefined
    readonly userId: string | undefined
    readonly channel: string
  }
  readonly state: ReceiptState
  readonly failure?: Failure
}

export class Receipts {
  readonly #context: LeaderContext
  /** The stored receipts that no listener has had yet, by `order`, oldest first. */
  readonly #waiting = new Map<number, StoredReceipt>()
  readonly #openedAtMs = nowMs()
  #lastOrder: number

  constructor(context: LeaderContext, stored: readonly StoredReceipt[]) {
    this.#context = context

    // `order` identifies a receipt, so a new leader must not reuse the number of a deleted one.
    // Starting no lower than the current time in milliseconds avoids that.
    this.#lastOrder = Math.max(stored.at(-1)?.order ?? 0, context.state.dateMs())

    for (const receipt of stored) {
      this.#waiting.set(receipt.order, receipt)
    }
  }

  add({ message, state, failure }: MessageOutcome): void {
    const { writes, dateMs } = this.#context.state
    const { id, to, userId, channel } = message
    const stored = { order: ++this.#lastOrder, atMs: dateMs(), id, to, userId, channel, state }

    const hasFailed = state === 'failed' && failure !== undefined
    const error = hasFailed ? { code: failure.code, message: failure.message } : undefined
    const receipt = { ...stored, error }

    // Even a receipt that is not stored is announced, because a failure must reject `send()`.
    if (isSendOnly(this.#context.users)) {
      writes.afterCommit(() => this.#context.announce({ kind: 'receipt', receipt, failure }))
      return
    }

    RECEIPTS.write(writes, String(stored.order), stored)
    writes.afterCommit(() => {
      this.#waiting.set(receipt.order, receipt)
      this.#context.announce({ kind: 'receipt', receipt, failure })
    })
    this.#dropOld(receipt.atMs)
  }

  /** Announces the waiting receipts again, for a channel that has gained a listener. */
  replay(channel: string): void {
    for (const receipt of this.#waiting.values()) {
      if (receipt.channel === channel) {
        this.#context.announce({ kind: 'receipt', receipt })
      }
    }
  }

  delete(order: number): void {
    if (this.#waiting.delete(order)) {
      RECEIPTS.delete(this.#context.state.writes, String(order))
    }
  }

  /** `dateMs` is calendar time, like a receipt's `atMs`. `nowMs()` only measures durations. */
  #dropOld(dateMs: number): void {
    const isPastStartup = nowMs() > this.#openedAtMs + STARTUP_GRACE_MS

    for (const { order, atMs } of this.#waiting.values()) {
      const isOld = isPastStartup && dateMs > atMs + RECEIPT_LIFETIME_MS
      const isFull = this.#waiting.size >= RECEIPTS_MAX
      if (isOld || isFull) {
        this.delete(order)
      } else {
        return
      }
    }
  }
}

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
