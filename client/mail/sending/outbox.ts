// Runs the outbox's state machine (protocol/mail/outbox/) in the leader. The machine decides what
// to send to which device and when. This class stores its records, performs all other effects only
// once those are on disk, and gives it the acknowledgements that arrive.
//
// The machine never holds a message's content. `add` stores that separately, and it is read back
// and split into parts for each attempt to send it.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { openAcknowledgement } from '../../../protocol/mail/crypto/ack-envelope.ts'
import {
  ACK_PRIORITY,
  ACKNOWLEDGEMENT,
  ackKeyCodec,
  type MessageHeader,
  OWN_COPY,
  type Part,
} from '../../../protocol/mail/envelope-content.ts'
import { MAIL_PART_BYTES_MAX } from '../../../protocol/mail/limits.ts'
import { OutboxMachine, type StoredOutbox } from '../../../protocol/mail/outbox/machine.ts'
import {
  type Batch,
  type Failure,
  hasBeenDelivered,
  type Listing,
  type MessageState,
  type OutboxEffect,
  type OutboxInput,
  type PutOutcome,
} from '../../../protocol/mail/outbox/types.ts'
import { type FeatureHost, MachineRunner } from '../../host/index.ts'
import type { LeaderContext } from '../context.ts'
import { OUT_MESSAGES, OUT_SEQUENCES, PLAINTEXT } from '../storage.ts'
import type { OutgoingMail } from '../tabs/messages.ts'
import { TRY_LATER } from './envelope-writer.ts'
import type { Receipts } from './receipts.ts'

const DAMAGED: Failure = { code: 'storage-failed', message: 'the stored message is damaged' }

export class MailOutbox {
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
    state.onWriteFailure = (problem) => this.#rejectUnsaved(problem)
  }

  /** From now on, the queued mail to a user fails if that user's key changes and needs approval. */
  start(): void {
    const { table, events } = this.#context.users.pins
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

    state.writes.set(PLAINTEXT + id, data)
    state.writes.afterCommit(() => this.#unsaved.delete(id))

    const expiresAtMs = Math.ceil(host.edge.clock.latestDateMs() + ttlMs)
    this.dispatch({ kind: 'add', message: { ...fields, expiresAtMs, bytes: data.length } })
    this.#failIfKeyChanged(to)
  }

  #failIfKeyChanged(to: PeerId): void {
    const refusal = this.#context.users.pins.findRefusal(to)
    if (refusal !== undefined) {
      const { code, message, hint } = refusal
      this.dispatch({ kind: 'failQueued', to, failure: { code, message, hint } })
    }
  }

  /**
   * Fetches a peer's devices, brings our sessions in line with them, and resends our mail to those
   * that have lost some of it. Resolves to undefined if the edge does not answer.
   */
  async refreshDevices(to: PeerId): Promise<Listing | undefined> {
    const { state, deviceLists, writer } = this.#context
    const list = await deviceLists.fetch(to)
    if (list === undefined) {
      return undefined
    }

    await state.update((changes) => {
      const devicesWithLoss = state.applyDeviceList(to, list, changes)

      // Envelopes that are kept for a retry may belong to a session that we have just given up.
      const hasAnyDeviceChanged = changes.size > 0
      if (hasAnyDeviceChanged) {
        writer.discardEnvelopes(to)
      }

      for (const device of devicesWithLoss) {
        this.dispatch({ kind: 'resendNeeded', to, device })
      }
    })

    // Mail to our own identity goes only to our other devices. The outbox uses the peer's own id to
    // mean "whichever device logs in next", so the edge must not be able to list that as a device.
    const ownDevice = peerIdText(state.ownDevice)
    const devices = list.devices.filter((id) => id !== ownDevice && id !== to) as PeerId[]

    // If no device is left, the outbox needs to know whether the peer's first one is still to come.
    // That is not so if one has been removed or lacks mail, or if we have left out our own.
    const hadDevices = list.hasRemovals || list.lacksMail || list.devices.includes(ownDevice)

    return { devices, version: list.version, hadDevices }
  }

  /** Tries each ack key on an envelope. Resolves to false if it is not an acknowledgement. */
  async tryReadAck(envelope: Uint8Array): Promise<boolean> {
    const { suite } = this.#context.host

    for (const ackKey of this.#machine.ackKeys) {
      const bytes = await openAcknowledgement(suite, t.encode(ackKeyCodec, ackKey), envelope)
      const acknowledgement = bytes && t.tryDecode(ACKNOWLEDGEMENT, bytes)
      if (acknowledgement !== undefined) {
        this.dispatch({ kind: 'ackReceived', ...acknowledgement, ackKey })
        return true
      }
    }

    return false
  }

  close(): void {
    // The last commit is meant to fail if another tab leads, and that tab then gets the messages.
    this.#context.state.onWriteFailure = undefined
    this.#stopWatchingPins?.()
    this.#runner.stop()
  }

  #perform(effect: OutboxEffect): void {
    const { state, announce, startAfterCommit } = this.#context
    const { writes } = state

    switch (effect.kind) {
      case 'saveMessage':
        return OUT_MESSAGES.write(writes, effect.message.id, effect.message)
      case 'deleteMessage':
        return OUT_MESSAGES.delete(writes, effect.id)
      case 'erasePlaintext':
        return writes.set(PLAINTEXT + effect.id, undefined)
      case 'saveSequence':
        return OUT_SEQUENCES.write(writes, effect.record.id, effect.record)
      case 'deleteSequence':
        return OUT_SEQUENCES.delete(writes, effect.id)
      case 'resolveSend':
        return writes.afterCommit(() => announce({ kind: 'sent', id: effect.id }))
      case 'receipt':
        return this.#receipts.add(effect)
      case 'fetchDevices':
        return startAfterCommit(() => this.#fetchDevices(effect))
      case 'put':
        return startAfterCommit(() => this.#put(effect.batch))
      case 'fetchAcks':
        return startAfterCommit(() => this.#fetchAcks())
    }
  }

  /**
   * Reads the acknowledgements that are waiting in our mailboxes, when the machine needs to be sure
   * that it has missed none. This uses HTTP, because a quiet socket proves nothing: it may have
   * died while the device slept, or be paused by a full inbox.
   */
  async #fetchAcks(): Promise<void> {
    const { mailboxes } = this.#context
    let isComplete = false

    try {
      isComplete = await mailboxes.scan(ACK_PRIORITY, (envelope) => this.tryReadAck(envelope))
    } finally {
      this.dispatch({ kind: 'acksFetched', isComplete })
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

/** Makes the copy for `copyToSelf`. It goes to our own identity, and names the recipient. */
export function createOwnCopy(host: FeatureHost, message: OutgoingMail): OutgoingMail {
  const { to, userId, data: original } = message
  return {
    ...message,
    id: toBase64url(host.suite.random(16)),
    to: host.self.id,
    data: t.encode(OWN_COPY, { to, userId, original }),
    userId: undefined,
    formerIds: [],
    keepForNextLogin: false,
  }
}
