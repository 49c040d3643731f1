// The part of the outbox for messages to users whose key this device could not look up yet. They
// are stored by user id, and move on, in order, once the directory answers.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SECOND_MS } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { FULL, OUTBOX_BYTES_MAX, OUTBOX_MESSAGES_MAX } from '../../protocol/mail/outbox/machine.ts'
import type { Failure } from '../../protocol/mail/outbox/types.ts'
import { nowMs, setAlarm } from '../core/index.ts'
import type { LeaderContext } from './leader-context.ts'
import type { Outbox } from './outbox.ts'
import { ownCopyOf } from './own-copy.ts'
import type { Receipts } from './receipts.ts'
import { type StoredUnaddressed, UNADDRESSED } from './storage.ts'
import type { OutgoingMessage, UnaddressedMessage } from './tab-messages.ts'
import { isTemporary } from './user-lookups.ts'

const RETRY_MIN_MS = SECOND_MS
const RETRY_MAX_MS = 60 * SECOND_MS

export class Unaddressed {
  readonly #context: LeaderContext
  readonly #outbox: Outbox
  readonly #receipts: Receipts
  readonly #messages = new Map<string, StoredUnaddressed>()
  /** Each user's messages are in the order of sending. */
  readonly #byUser = new Map<string, Set<StoredUnaddressed>>()
  readonly #lookingUp = new Set<string>()
  #bytes = 0
  #lastOrder: number
  #retry: ReturnType<typeof setAlarm> | undefined
  #isClosed = false

  constructor(
    context: LeaderContext,
    stored: readonly StoredUnaddressed[],
    outbox: Outbox,
    receipts: Receipts,
  ) {
    const sorted = stored.toSorted((a, b) => a.order - b.order)
    this.#context = context
    this.#outbox = outbox
    this.#receipts = receipts
    this.#lastOrder = sorted.at(-1)?.order ?? 0

    for (const message of sorted) {
      this.#hold(message)
    }
  }

  get ids(): string[] {
    return [...this.#messages.keys()]
  }

  add({ ttlMs, ...fields }: UnaddressedMessage): void {
    const { host, state } = this.#context
    if (this.#messages.has(fields.id)) {
      return
    }

    const expiresAtMs = Math.ceil(host.edge.clock.latestDateMs() + ttlMs)
    const message = { ...fields, expiresAtMs, order: ++this.#lastOrder }
    const bytes = this.#bytes + message.data.length
    if (this.#messages.size >= OUTBOX_MESSAGES_MAX || bytes > OUTBOX_BYTES_MAX) {
      this.#receipts.add({ message, state: 'failed', failure: FULL })
      return
    }

    this.#hold(message)
    UNADDRESSED.write(state.journal, message.id, message)

    this.#startLookup(message.userId)

    if (this.#retry === undefined) {
      this.#retryAfter(RETRY_MIN_MS)
    }
  }

  /**
   * Keeps a user's messages in order, and returns false if no earlier one waits. The tab's key is
   * ignored, because it may be only a room's word, which must not decide where the others go.
   */
  queueBehindEarlier({ to: _to, formerIds: _formerIds, ...fields }: OutgoingMessage): boolean {
    const { id, userId } = fields
    const isRepeated = this.#outbox.machine.find(id) !== undefined
    if (userId === undefined || !this.#byUser.has(userId) || isRepeated) {
      return false
    }

    // The tab has already sent its own copy.
    this.add({ ...fields, userId, copyToSelf: false })
    return true
  }

  delete(id: string): void {
    const message = this.#messages.get(id)
    if (message === undefined) {
      return
    }

    this.#messages.delete(id)
    this.#bytes -= message.data.length
    UNADDRESSED.write(this.#context.state.journal, id)

    const ofUser = this.#byUser.get(message.userId)
    ofUser?.delete(message)

    if (ofUser?.size === 0) {
      this.#byUser.delete(message.userId)
    }

    if (this.#messages.size === 0) {
      this.#cancelRetry()
    }
  }

  /** Looks up the users now, and again after a growing delay for as long as messages wait. */
  retry(delayMs = RETRY_MIN_MS): void {
    this.#cancelRetry()

    if (this.#isClosed) {
      return
    }

    this.#dropExpired(this.#messages.values())

    for (const userId of this.#byUser.keys()) {
      this.#startLookup(userId)
    }

    this.#retryAfter(delayMs)
  }

  close(): void {
    this.#isClosed = true
    this.#cancelRetry()
  }

  #hold(message: StoredUnaddressed): void {
    const ofUser = this.#byUser.get(message.userId) ?? new Set()
    this.#byUser.set(message.userId, ofUser.add(message))
    this.#messages.set(message.id, message)
    this.#bytes += message.data.length
  }

  #retryAfter(delayMs: number): void {
    if (!this.#isClosed && this.#messages.size > 0) {
      const nextDelayMs = Math.min(2 * delayMs, RETRY_MAX_MS)
      this.#retry = setAlarm(nowMs() + delayMs, () => this.retry(nextDelayMs))
    }
  }

  #cancelRetry(): void {
    this.#retry?.cancel()
    this.#retry = undefined
  }

  #startLookup(userId: string): void {
    if (!this.#isClosed && !this.#lookingUp.has(userId)) {
      this.#lookingUp.add(userId)
      void this.#lookUp(userId).finally(() => this.#lookingUp.delete(userId))
    }
  }

  async #lookUp(userId: string): Promise<void> {
    const { host, users } = this.#context
    try {
      const { id, previousIds } = await users.find(userId)
      if (!this.#isClosed) {
        this.#address(userId, id as PeerId, previousIds as PeerId[])
      }
    } catch (error) {
      if (this.#isClosed || host.signal.aborted || isTemporary(error)) {
        return
      }

      if (error instanceof WaypostError) {
        const { code, reason, message, hint } = error
        this.#fail(userId, { code, reason, message, hint })
      } else {
        host.report.failure('looking up a user')(error)
      }
    }
  }

  /** Moves a user's messages to the outbox. Both changes are part of the same commit. */
  #address(userId: string, to: PeerId, formerIds: readonly PeerId[]): void {
    const { host, announce } = this.#context
    this.#dropExpired(this.#byUser.get(userId) ?? [])

    for (const { order: _, expiresAtMs, copyToSelf, ...fields } of this.#take(userId)) {
      const ttlMs = expiresAtMs - host.edge.clock.dateMs()
      const message = { ...fields, to, formerIds, ttlMs }
      const isRepeated = this.#outbox.machine.find(message.id) !== undefined

      announce({ kind: 'addressed', id: message.id, to })
      this.#outbox.add(message, { wasStored: true })

      if (copyToSelf && !isRepeated) {
        this.#outbox.add(ownCopyOf(host, message), { wasStored: true })
      }
    }
  }

  #fail(userId: string, failure: Failure): void {
    for (const message of this.#take(userId)) {
      this.#receipts.add({ message, state: 'failed', failure })
    }
  }

  #dropExpired(messages: Iterable<StoredUnaddressed>): void {
    const dateMs = this.#context.host.edge.clock.dateMs()

    for (const message of messages) {
      if (message.expiresAtMs <= dateMs) {
        const problem = `the message expired before the user '${message.userId}' could be looked up`
        const failure = { code: 'edge-unreachable', message: problem } as const
        this.delete(message.id)
        this.#receipts.add({ message, state: 'expired', failure })
      }
    }
  }

  #take(userId: string): StoredUnaddressed[] {
    const messages = [...(this.#byUser.get(userId) ?? [])]
    for (const { id } of messages) {
      this.delete(id)
    }

    return messages
  }
}
