// A message to a user is *unaddressed* until we know that user's peer id, which may have to wait
// until we are online. This file runs the queue of such messages (protocol/mail/unaddressed.ts) in
// the leader, the one tab of this device that stores mail. It stores the messages, looks the users
// up in the directory, and then moves the messages to the outbox.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  OUTBOX_BYTES_MAX,
  OUTBOX_FULL,
  OUTBOX_MESSAGES_MAX,
} from '../../protocol/mail/outbox/machine.ts'
import type { Failure } from '../../protocol/mail/outbox/types.ts'
import {
  type FoundUser,
  type UnaddressedEffect,
  type UnaddressedInput,
  UnaddressedMachine,
} from '../../protocol/mail/unaddressed.ts'
import { MachineRunner } from '../core/index.ts'
import type { LeaderContext } from './leader-context.ts'
import type { Outbox } from './outbox.ts'
import { createOwnCopy } from './own-copy.ts'
import type { Receipts } from './receipts.ts'
import { type StoredUnaddressed, UNADDRESSED } from './storage.ts'
import type { OutgoingMessage, UnaddressedMessage } from './tab-messages.ts'
import { isTemporary } from './user-lookups.ts'

type Message = Omit<StoredUnaddressed, 'order'>

export class Unaddressed {
  readonly #context: LeaderContext
  readonly #outbox: Outbox
  readonly #receipts: Receipts
  readonly #machine: UnaddressedMachine<Message>
  readonly #runner: MachineRunner<UnaddressedInput<Message>, UnaddressedEffect<Message>>
  #isClosed = false

  constructor(
    context: LeaderContext,
    stored: readonly StoredUnaddressed[],
    outbox: Outbox,
    receipts: Receipts,
  ) {
    this.#context = context
    this.#outbox = outbox
    this.#receipts = receipts

    this.#machine = new UnaddressedMachine<Message>({
      stored,
      dateMs: context.host.edge.clock.dateMs,
      messagesMax: OUTBOX_MESSAGES_MAX,
      bytesMax: OUTBOX_BYTES_MAX,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
  }

  get ids(): string[] {
    return this.#machine.ids
  }

  add({ ttlMs, ...fields }: UnaddressedMessage): void {
    const expiresAtMs = Math.ceil(this.#context.host.edge.clock.latestDateMs() + ttlMs)
    this.#runner.dispatch({ kind: 'add', message: { ...fields, expiresAtMs } })
  }

  /**
   * Queues a message whose tab has found the recipient, if earlier messages to the same user are
   * still waiting here, so that it cannot overtake them. Returns false if it can go straight to the
   * outbox.
   *
   * The peer id that the tab has found is discarded. It may have come from a room rather than from
   * the directory, so it must not decide where the waiting messages go.
   */
  queueBehindEarlier({ to: _to, formerIds: _formerIds, ...fields }: OutgoingMessage): boolean {
    const { id, userId } = fields
    const isInOutbox = this.#outbox.machine.find(id) !== undefined
    if (userId === undefined || !this.#machine.hasMessagesFor(userId) || isInOutbox) {
      return false
    }

    // A tab that has found the recipient makes the `copyToSelf` copy itself.
    this.add({ ...fields, userId, copyToSelf: false })
    return true
  }

  delete(id: string): void {
    this.#runner.dispatch({ kind: 'delete', id })
  }

  /** Looks up the users now, and again after a growing delay for as long as messages wait. */
  retry(): void {
    this.#runner.dispatch({ kind: 'retry' })
  }

  close(): void {
    this.#isClosed = true
    this.#runner.dispatch({ kind: 'close' })
  }

  #perform(effect: UnaddressedEffect<Message>): void {
    const { journal } = this.#context.state

    switch (effect.kind) {
      case 'store':
        return UNADDRESSED.write(journal, effect.message.id, effect.message)

      case 'erase':
        return UNADDRESSED.delete(journal, effect.id)

      case 'lookUp':
        void this.#lookUp(effect.userId)
        return

      case 'moveToOutbox':
        return this.#moveToOutbox(effect.message, effect.user)

      case 'failed':
      case 'expired':
        return this.#receipts.add({
          message: effect.message,
          state: effect.kind,
          failure: effect.failure,
        })

      case 'full':
        return this.#receipts.add({
          message: effect.message,
          state: 'failed',
          failure: OUTBOX_FULL,
        })
    }
  }

  async #lookUp(userId: string): Promise<void> {
    try {
      const { id, previousIds } = await this.#context.userLookups.find(userId)
      const user = { to: id as PeerId, formerIds: previousIds as PeerId[] }
      this.#runner.dispatch({ kind: 'found', userId, user })
    } catch (error) {
      this.#runner.dispatch({ kind: 'lookupFailed', userId, failure: this.#toFailure(error) })
    }
  }

  /** Returns undefined if the user's messages should wait for another lookup. */
  #toFailure(error: unknown): Failure | undefined {
    const { host } = this.#context
    if (this.#isClosed || host.signal.aborted || isTemporary(error)) {
      return undefined
    }

    if (error instanceof WaypostError) {
      const { code, reason, message, hint } = error
      return { code, reason, message, hint }
    }

    host.report.failure('looking up a user')(error)
    return undefined
  }

  #moveToOutbox(stored: StoredUnaddressed, user: FoundUser): void {
    const { host, announce } = this.#context
    const { order: _, expiresAtMs, copyToSelf, ...fields } = stored
    const message = { ...fields, ...user, ttlMs: expiresAtMs - host.edge.clock.dateMs() }
    const isInOutbox = this.#outbox.machine.find(message.id) !== undefined

    announce({ kind: 'recipientFound', id: message.id, to: user.to })
    this.#outbox.add(message, { wasStored: true })

    if (copyToSelf && !isInOutbox) {
      this.#outbox.add(createOwnCopy(host, message), { wasStored: true })
    }
  }
}
