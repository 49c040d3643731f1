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
  /** In the order of sending. */
  readonly #messages: Map<string, StoredUnaddressed>
  readonly #lookingUp = new Set<string>()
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
    this.#messages = new Map(sorted.map((message) => [message.id, message]))
    this.#lastOrder = sorted.at(-1)?.order ?? 0
  }

  get ids(): string[] {
    return [...this.#messages.keys()]
  }

  add({ ttlMs, ...fields }: UnaddressedMessage): void {
    const { host, state } = this.#context
    if (this.#messages.has(fields.id)) {
      return
    }

    const expiresAtMs = Math.ceil(host.clock.latestDateMs() + ttlMs)
    const message = { ...fields, expiresAtMs, order: ++this.#lastOrder }
    const bytes = [...this.#messages.values(), message].reduce(
      (sum, { data }) => sum + data.length,
      0,
    )
    if (this.#messages.size >= OUTBOX_MESSAGES_MAX || bytes > OUTBOX_BYTES_MAX) {
      this.#receipts.add({ message, state: 'failed', failure: FULL })
      return
    }

    this.#messages.set(message.id, message)
    UNADDRESSED.write(state.journal, message.id, message)
    this.retry()
  }

  delete(id: string): void {
    if (this.#messages.delete(id)) {
      UNADDRESSED.write(this.#context.state.journal, id)
    }
  }

  /** Looks up the users now, and again after a growing delay for as long as messages wait. */
  retry(delayMs = RETRY_MIN_MS): void {
    this.#retry?.cancel()
    if (this.#isClosed || this.#messages.size === 0) {
      return
    }

    this.#dropExpired()
    for (const { userId } of this.#messages.values()) {
      if (!this.#lookingUp.has(userId)) {
        this.#lookingUp.add(userId)
        void this.#lookUp(userId).finally(() => this.#lookingUp.delete(userId))
      }
    }
    this.#retry = setAlarm(nowMs() + delayMs, () => this.retry(Math.min(2 * delayMs, RETRY_MAX_MS)))
  }

  /** Moves a user's messages to the outbox. Both changes are part of the same commit. */
  address({ userId, to, formerIds }: Pick<OutgoingMessage, 'userId' | 'to' | 'formerIds'>): void {
    const { host, announce } = this.#context
    this.#dropExpired()

    for (const { order: _, expiresAtMs, copyToSelf, ...fields } of this.#take(userId)) {
      const ttlMs = expiresAtMs - host.clock.dateMs()
      const message = { ...fields, to, formerIds, ttlMs }
      const isRepeated = this.#outbox.machine.find(message.id) !== undefined

      announce({ kind: 'addressed', id: message.id, to })
      this.#outbox.add(message, { wasStored: true })
      if (copyToSelf && !isRepeated) {
        this.#outbox.add(ownCopyOf(host, message), { wasStored: true })
      }
    }
  }

  close(): void {
    this.#isClosed = true
    this.#retry?.cancel()
  }

  async #lookUp(userId: string): Promise<void> {
    const { host, users } = this.#context
    try {
      const { id, previousIds } = await users.find(userId)
      if (!this.#isClosed) {
        this.address({ userId, to: id as PeerId, formerIds: previousIds as PeerId[] })
      }
    } catch (error) {
      if (this.#isClosed || host.signal.aborted || isTemporary(error)) {
        return
      }

      if (error instanceof WaypostError) {
        this.#fail(userId, { code: error.code, message: error.message, hint: error.hint })
      } else {
        host.reportFailure('looking up a user')(error)
      }
    }
  }

  #fail(userId: string, failure: Failure): void {
    for (const message of this.#take(userId)) {
      this.#receipts.add({ message, state: 'failed', failure })
    }
  }

  #dropExpired(): void {
    const dateMs = this.#context.host.clock.dateMs()

    for (const message of this.#messages.values()) {
      if (message.expiresAtMs <= dateMs) {
        const problem = `the message expired before the user '${message.userId}' could be looked up`
        const failure = { code: 'edge-unreachable', message: problem } as const
        this.delete(message.id)
        this.#receipts.add({ message, state: 'expired', failure })
      }
    }
  }

  #take(userId: string | undefined): StoredUnaddressed[] {
    const messages = [...this.#messages.values()].filter((message) => message.userId === userId)
    for (const { id } of messages) {
      this.delete(id)
    }
    return messages
  }
}
