// Runs the outbox's state machine (protocol/mail/outbox/) and performs its effects. This happens in
// the *leader*, the one tab of this device that stores mail. The machine decides what to send to
// which device and when. This class stores its records, and performs all other effects only once
// those are on disk.
//
// The machine never holds a message's content. `add` stores that separately, and it is read back
// and split into *parts* for each attempt to send it. A
// *put* writes messages into a device's mailbox at the edge, where they are encrypted *envelopes*.
//
// The messages to one identity at one priority form a *sequence*, in which they are numbered.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { MessageHeader, Part } from '../../protocol/mail/envelope-content.ts'
import { MAIL_PART_BYTES_MAX } from '../../protocol/mail/limits.ts'
import { OutboxMachine, type StoredOutbox } from '../../protocol/mail/outbox/machine.ts'
import {
  type Batch,
  type Failure,
  hasBeenDelivered,
  type Listing,
  type MessageState,
  type OutboxEffect,
  type OutboxInput,
  type PutOutcome,
} from '../../protocol/mail/outbox/types.ts'
import { MachineRunner } from '../core/index.ts'
import { AckReader } from './ack-reader.ts'
import type { LeaderContext } from './leader-context.ts'
import { TRY_LATER } from './put-outcomes.ts'
import type { Receipts } from './receipts.ts'
import { fetchRecipientDevices } from './recipient-devices.ts'
import { OUT_MESSAGES, OUT_SEQUENCES, PLAINTEXT } from './storage.ts'
import type { OutgoingMail } from './tab-messages.ts'

const DAMAGED: Failure = { code: 'storage-failed', message: 'the stored message is damaged' }

export class MailOutbox {
  readonly acks: AckReader
  readonly #machine: OutboxMachine
  readonly #context: LeaderContext
  /** Tells the application what became of each message. */
  readonly #receipts: Receipts
  readonly #runner: MachineRunner<OutboxInput, OutboxEffect>
  /** The messages whose first commit is still pending. */
  readonly #unsaved = new Set<string>()
  #stopWatchingPins: (() => void) | undefined

  constructor(context: LeaderContext, stored: StoredOutbox, receipts: Receipts) {
    const { host, state } = context
    this.#context = context
    this.#receipts = receipts
    this.#machine = new OutboxMachine(stored, {
      random: Math.random,
      newSecret: (bytes) => toBase64url(host.suite.random(bytes)),
      toDateMs: host.edge.clock.dateMs,
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.acks = new AckReader(context, {
      listAckKeys: () => this.#machine.ackKeys,
      dispatch: (input) => this.dispatch(input),
    })

    state.journal.watchFailures((problem) => this.#rejectUnsaved(problem))
  }

  /**
   * Starts watching the *pins*, the keys that this device remembers for other users. When a user's
   * key changes and awaits the application's approval, the queued mail to that user fails.
   */
  start(): void {
    const { table, events } = this.#context.userLookups.pins
    const failMailToChangedKeys = () => {
      for (const { id } of table.listAwaitingApproval()) {
        this.#failIfKeyChanged(id)
      }
    }

    this.#stopWatchingPins = events.add('change', failMailToChangedKeys)
    failMailToChangedKeys()
  }

  dispatch(input: OutboxInput): void {
    this.#runner.dispatch(input)
  }

  has(id: string): boolean {
    return this.#machine.find(id) !== undefined
  }

  listIds(messageState: MessageState): string[] {
    return this.#machine.messages.filter(({ state }) => state === messageState).map(({ id }) => id)
  }

  /**
   * Stores a message and queues it, unless we have it already. If the commit fails, a reload would
   * lose the message, so we reject it. A caller that has the message on disk elsewhere passes
   * `rejectIfCommitFails: false`.
   */
  add(mail: OutgoingMail, { rejectIfCommitFails = true } = {}): void {
    const { data, ttlMs, formerIds, ...fields } = mail
    const { host, state, announce } = this.#context
    const { id, to, userId } = fields

    // When the leader changes, each tab hands its pending messages to the new one. The previous
    // leader may have stored this one already.
    const known = this.#machine.find(id)
    if (known !== undefined) {
      // If it has left, the tab's `send()` can resolve.
      const hasLeft = known.state !== 'queued'
      if (hasLeft) {
        announce({ kind: 'sent', id })
      }

      return
    }

    // If the user has replaced an identity, earlier mail may still be addressed to the old one. We
    // redirect that mail first, or this message would overtake it.
    if (userId !== undefined) {
      for (const former of formerIds) {
        this.dispatch({ kind: 'identityReplaced', userId, former, to })
      }
    }

    if (rejectIfCommitFails) {
      this.#unsaved.add(id)
    }

    state.journal.set(PLAINTEXT + id, data)
    state.journal.afterCommit(() => this.#unsaved.delete(id))

    const expiresAtMs = Math.ceil(host.edge.clock.latestDateMs() + ttlMs)
    this.dispatch({ kind: 'add', message: { ...fields, expiresAtMs, bytes: data.length } })
    this.#failIfKeyChanged(to)
  }

  #failIfKeyChanged(to: PeerId): void {
    const refusal = this.#context.userLookups.pins.findRefusal(to)
    if (refusal !== undefined) {
      const { code, message, hint } = refusal
      this.dispatch({ kind: 'failQueued', to, failure: { code, message, hint } })
    }
  }

  /** Fetches a peer's devices, and resends our mail to those that have lost some of it. */
  refreshDevices(to: PeerId): Promise<Listing | undefined> {
    return fetchRecipientDevices(this.#context, to, (device) =>
      this.dispatch({ kind: 'resendNeeded', to, device }),
    )
  }

  close(): void {
    this.#stopWatchingPins?.()
    this.#runner.stop()
  }

  #perform(effect: OutboxEffect): void {
    const { state, announce, startAfterCommit } = this.#context
    const { journal } = state

    switch (effect.kind) {
      case 'saveMessage':
        return OUT_MESSAGES.write(journal, effect.message.id, effect.message)
      case 'deleteMessage':
        return OUT_MESSAGES.delete(journal, effect.id)
      case 'erasePlaintext':
        return journal.set(PLAINTEXT + effect.id, undefined)
      case 'saveSequence':
        return OUT_SEQUENCES.write(journal, effect.record.id, effect.record)
      case 'deleteSequence':
        return OUT_SEQUENCES.delete(journal, effect.id)
      case 'resolveSend':
        return journal.afterCommit(() => announce({ kind: 'sent', id: effect.id }))
      case 'receipt':
        return this.#receipts.add(effect)
      case 'fetchDevices':
        return startAfterCommit(() => this.#fetchDevices(effect))
      case 'put':
        return startAfterCommit(() => this.#put(effect.batch))
      case 'fetchAcks':
        return startAfterCommit(() => this.acks.fetchAll())
    }
  }

  async #fetchDevices(request: Extract<OutboxEffect, { kind: 'fetchDevices' }>): Promise<void> {
    const { sequenceId, to, userId } = request
    const { host, userLookups } = this.#context
    const listing = await this.refreshDevices(to).catch(host.report.failure('listing devices'))

    // An empty list may mean that the user has replaced this identity, which removes all of its
    // devices. We look the user up again, and redirect the mail if there is a new identity.
    if (userId !== undefined && listing?.devices.length === 0) {
      const user = await userLookups
        .find(userId, { bypassCache: true })
        .catch(host.report.failure('looking up a user'))
      if (user !== undefined && user.id !== to) {
        this.dispatch({ kind: 'identityReplaced', userId, former: to, to: user.id })
      }
    }

    this.dispatch({ kind: 'devicesFetched', sequenceId, listing })
  }

  async #put(batch: Batch): Promise<void> {
    // The machine waits for `putEnded`, so it must get one even if a step throws.
    let outcome: PutOutcome = TRY_LATER
    try {
      const parts = await this.#readParts(batch)
      if (parts.length > 0) {
        outcome = await this.#context.writer.putMessages(batch, parts)
      }
    } finally {
      this.dispatch({
        kind: 'putEnded',
        sequenceId: batch.sequenceId,
        device: batch.device,
        outcome,
      })
    }
  }

  /**
   * Loads the plaintexts of a batch, and splits them into parts. If a message has left the outbox
   * meanwhile, the batch ends before it. The later messages name it as their predecessor, so the
   * receiver would hold them while it waits for a message that never comes.
   */
  async #readParts({ headers }: Batch): Promise<Part[]> {
    const { storage } = this.#context.state
    const plaintexts = await Promise.all(headers.map(({ id }) => storage.get(PLAINTEXT + id)))
    const parts: Part[] = []

    for (const [position, header] of headers.entries()) {
      const data = plaintexts[position]
      const message = this.#machine.find(header.id)
      if (message === undefined || !message.hasPlaintext) {
        break
      }

      if (data === undefined) {
        // Another device may have the message already, and then it must not count as failed.
        if (!hasBeenDelivered(message)) {
          const state = message.state === 'queued' ? 'failed' : 'expired'
          this.#receipts.add({ message, state, failure: DAMAGED })
        }

        this.dispatch({ kind: 'cancel', id: message.id })
        break
      }

      parts.push(...splitIntoParts(header, data))
    }

    return parts
  }

  /** Fails the messages whose first commit has failed, since a reload would lose them. */
  #rejectUnsaved(problem: unknown): void {
    const message = `the message could not be stored on this device (${String(problem)})`

    for (const id of this.#unsaved) {
      this.dispatch({ kind: 'cancel', id })
      this.#context.announce({
        kind: 'outboxRejected',
        id,
        failure: { code: 'storage-failed', message },
      })
    }

    this.#unsaved.clear()
  }
}

function splitIntoParts(header: MessageHeader, data: Uint8Array): Part[] {
  const count = Math.ceil(data.length / MAIL_PART_BYTES_MAX)

  return Array.from({ length: count }, (_, index) => {
    const start = index * MAIL_PART_BYTES_MAX
    return { header, index, count, bytes: data.subarray(start, start + MAIL_PART_BYTES_MAX) }
  })
}
