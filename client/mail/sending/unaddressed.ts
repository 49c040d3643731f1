// Runs the queue in front of the outbox, in which messages wait until their recipient is known
// (protocol/mail/unaddressed.ts). The leader stores them, looks their users up in the directory,
// and then moves them to the outbox.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { OUTBOX_BYTES_MAX, OUTBOX_MESSAGES_MAX } from '../../../protocol/mail/outbox/types.ts'
import {
  type FoundUser,
  type UnaddressedEffect,
  type UnaddressedInput,
  UnaddressedMachine,
} from '../../../protocol/mail/unaddressed.ts'
import { MachineRunner } from '../../host/index.ts'
import { isTemporaryLookupError, type LeaderContext } from '../context.ts'
import { type StoredUnaddressed, UNADDRESSED } from '../storage.ts'
import type { OutgoingMail, UnaddressedMail } from '../tabs/messages.ts'
import { createOwnCopy, type MailOutbox } from './outbox.ts'
import type { Receipts } from './receipts.ts'

/** A message in the queue, which numbers it (`order`) when it stores it. */
type QueuedMessage = Omit<StoredUnaddressed, 'order'>

export class Unaddressed {
  readonly #context: LeaderContext
  readonly #outbox: MailOutbox
  readonly #receipts: Receipts
  readonly #machine: UnaddressedMachine<QueuedMessage>
  readonly #runner: MachineRunner<UnaddressedInput<QueuedMessage>, UnaddressedEffect<QueuedMessage>>

  constructor(
    context: LeaderContext,
    stored: readonly StoredUnaddressed[],
    outbox: MailOutbox,
    receipts: Receipts,
  ) {
    this.#context = context
    this.#outbox = outbox
    this.#receipts = receipts

    this.#machine = new UnaddressedMachine<QueuedMessage>({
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

  add({ ttlMs, ...fields }: UnaddressedMail): void {
    // The clock may lag after the device has slept. Its upper bound keeps the message from expiring
    // early once the clock is corrected.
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
  queueBehindEarlier(mail: OutgoingMail): boolean {
    const { id, userId, channel, data, priority, ttlMs, keepForNextLogin } = mail
    if (userId === undefined || !this.#machine.hasMessagesFor(userId)) {
      return false
    }

    // A tab repeats its messages to a new leader, whose outbox may have them already.
    if (this.#outbox.has(id)) {
      return false
    }

    // A tab that has found the recipient makes the `copyToSelf` copy itself.
    this.add({ id, userId, channel, data, priority, ttlMs, keepForNextLogin, copyToSelf: false })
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
    this.#runner.stop()
  }

  #perform(effect: UnaddressedEffect<QueuedMessage>): void {
    const { writes } = this.#context.state

    switch (effect.kind) {
      case 'store':
        return UNADDRESSED.write(writes, effect.message.id, effect.message)

      case 'erase':
        return UNADDRESSED.delete(writes, effect.id)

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
    }
  }

  async #lookUp(userId: string): Promise<void> {
    try {
      const { id, previousIds } = await this.#context.userLookups.find(userId)
      this.#runner.dispatch({ kind: 'found', userId, user: { to: id, formerIds: previousIds } })
    } catch (error) {
      // With a `failure`, the machine fails the user's messages. Without one, it retries later.
      const failure = this.#toPermanentFailure(error)
      this.#runner.dispatch({ kind: 'lookupFailed', userId, failure })
    }
  }

  /** Returns undefined if the lookup is worth repeating. */
  #toPermanentFailure(error: unknown) {
    const { host } = this.#context
    if (host.signal.aborted || isTemporaryLookupError(error)) {
      return undefined
    }

    if (error instanceof WaypostError) {
      const { code, reason, message, hint } = error
      return { code, reason, message, hint }
    }

    // We do not know this error, so we report it and keep the messages.
    host.report.failure('looking up a user')(error)
    return undefined
  }

  #moveToOutbox(stored: StoredUnaddressed, user: FoundUser): void {
    const { host, announce } = this.#context
    const { id, userId, channel, data, priority, keepForNextLogin } = stored
    const ttlMs = stored.expiresAtMs - host.edge.clock.dateMs()
    const mail = { ...user, id, userId, channel, data, priority, ttlMs, keepForNextLogin }

    // `copyToSelf` asks for a copy to our own user. If the outbox has the message already, an
    // earlier leader has moved it and made that copy, so we must not make another.
    const needsCopy = stored.copyToSelf && !this.#outbox.has(id)

    // One commit adds the message to the outbox and erases it from our queue. If that fails, the
    // message is still on disk in our queue, so the outbox need not reject it.
    const options = { rejectIfCommitFails: false }

    announce({ kind: 'recipientFound', id, to: user.to })
    this.#outbox.add(mail, options)

    if (needsCopy) {
      this.#outbox.add(createOwnCopy(host, mail), options)
    }
  }
}
