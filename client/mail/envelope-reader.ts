// Reads envelopes from this client's mailbox. Each message is decrypted, stored, and deleted from the mailbox. Only then the application
// receives it.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { openEnvelope } from '../../protocol/mail/crypto/decryption.ts'
import type { MailDrop } from '../../protocol/mail/crypto/drops.ts'
import {
  MAIL_HANDLING_MAX,
  MAIL_INBOX_BYTES_MAX,
  MAIL_INBOX_MESSAGES_MAX,
} from '../../protocol/mail/device-limits.ts'
import { type MailPart, type MailReceipt, tryDecodeContent } from '../../protocol/mail/envelope-content.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client/types.ts'
import { wallClockMs } from '../core/index.ts'
import { deviceAddress } from './address.ts'
import type { MessageOutlet } from './channel-router.ts'
import { Inbox, type InboxMessage } from './inbox.ts'
import { Reassembly } from './reassembly.ts'
import type { MailState } from './state.ts'
import { type Changes, IN, numbered, numberOf, packIn, unpackIn } from './storage.ts'

export interface ReaderListener {
  /** The contents of these envelopes are stored here. The mailbox can delete them. */
  stored(envelopeIds: readonly Uint8Array[]): void
  receipt(from: PeerId, receipt: MailReceipt): void
  owesReceipts(to: PeerId): void
  dropped(reason: DropReason | MailDrop): void
  /** Reading failed halfway, so the state in memory must be discarded. The envelopes are still in the mailbox. */
  broken(problem: unknown): void
}

/** Time between attempts to write to the storage. Meanwhile nothing is deleted from the mailbox. */
const RETRY_MS = 2_000
/** Messages that the application handled within this time are deleted together. */
const DELETE_TOGETHER_MS = 20

interface FinishedMessage extends InboxMessage {
  readonly state: 'read' | 'failed'
}

interface Batch {
  readonly changes: Changes
  readonly messages: InboxMessage[]
  readonly receipts: { readonly from: PeerId; readonly receipt: MailReceipt }[]
  readonly senders: Set<PeerId>
}

export class EnvelopeReader {
  readonly #state: MailState
  readonly #outlet: Pick<MessageOutlet, 'deliver' | 'isBlocked'>
  readonly #listener: ReaderListener
  readonly #inbox = new Inbox()
  readonly #reassembly: Reassembly
  /** Keys of the messages that are decrypted, but not given to the application yet. */
  readonly #waiting = new Set<string>()
  #envelopes: ReceivedEnvelope[] = []
  #isReading = false
  #isClosed = false
  #nextOrder = 0
  #handled: FinishedMessage[] = []
  /** Messages that the application has handled, but whose deletion is not committed yet. */
  #undeleted = 0

  constructor(
    state: MailState,
    outlet: Pick<MessageOutlet, 'deliver' | 'isBlocked'>,
    listener: ReaderListener,
  ) {
    this.#state = state
    this.#outlet = outlet
    this.#listener = listener
    this.#reassembly = new Reassembly(state.storage)
  }

  /** Adds the messages that the application had not handled when the client last closed. */
  async restore(): Promise<void> {
    const messages: InboxMessage[] = []
    for (const [name, bytes] of await this.#state.storage.list(IN)) {
      const record = unpackIn(bytes)
      const order = numberOf(IN, name)
      this.#nextOrder = Math.max(this.#nextOrder, order + 1)
      if (record !== undefined) messages.push({ ...record, from: record.from as PeerId, order })
    }
    for (const { from, id } of messages) this.#waiting.add(keyOf(from, id))
    this.#inbox.add(messages)
    await this.#reassembly.restore()
  }

  /** Number of messages that are still stored, and that would be delivered again after a crash. */
  get size(): number {
    return this.#inbox.size + this.#undeleted
  }

  isWaiting(from: PeerId, id: Uint8Array): boolean {
    return this.#waiting.has(keyOf(from, id))
  }

  /** Deletes handled messages first, so that they do not come again. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#deleteHandled()
  }

  read(envelopes: readonly ReceivedEnvelope[]): void {
    for (const envelope of envelopes) this.#envelopes.push(envelope)
    if (!this.#isReading) void this.#readAll()
  }

  deliver(): void {
    if (this.#isClosed) return
    this.#inbox.drain(
      () => !this.#isClosed,
      (message) => {
        const { from, id, data } = message
        this.#waiting.delete(keyOf(from, id))
        return this.#outlet
          .deliver({ from, id: toBase64url(id), data, via: 'mailbox' })
          .then((isHandled) => this.#deleteSoon({ ...message, state: isHandled ? 'read' : 'failed' }))
      },
    )
  }

  /** While the inbox is full, envelopes stay in the mailbox, which sends no more than a window of them. */
  get #hasRoom(): boolean {
    return this.#inbox.size < MAIL_INBOX_MESSAGES_MAX && this.#inbox.bytes < MAIL_INBOX_BYTES_MAX
  }

  async #readAll(): Promise<void> {
    this.#isReading = true
    while (this.#envelopes.length > 0 && this.#hasRoom && !this.#isClosed) {
      const envelopes = this.#envelopes.splice(0, MAIL_HANDLING_MAX)
      try {
        await this.#state.inTurn(() => this.#readBatch(envelopes))
      } catch (problem) {
        return this.#listener.broken(problem)
      }
    }
    this.#isReading = false
  }

  async #readBatch(envelopes: readonly ReceivedEnvelope[]): Promise<void> {
    const batch: Batch = { changes: new Map(), messages: [], receipts: [], senders: new Set() }
    for (const envelope of envelopes) await this.#open(envelope, batch)
    this.#state.ids.save(batch.changes)
    while (!(await this.#commit(batch.changes))) {
      if (this.#isClosed) return
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
    if (this.#isClosed) return
    this.#listener.stored(envelopes.map(({ id }) => id.slice()))
    for (const { from, receipt } of batch.receipts) this.#listener.receipt(from, receipt)
    for (const peer of batch.senders) this.#listener.owesReceipts(peer)
    this.#inbox.add(batch.messages)
    this.deliver()
  }

  /**
   * Resolves to false if the commit failed, which the status shows. An empty commit is made too, because it checks the fence: a former
   * leader must not delete envelopes that it failed to decrypt only because its keys are stale.
   */
  #commit(changes: Changes): Promise<boolean> {
    return this.#state.storage.commit(changes).then(
      () => true,
      () => false,
    )
  }

  async #open(received: ReceivedEnvelope, batch: Batch): Promise<void> {
    const state = this.#state
    const me = { id: state.me.id, prekeys: state.prekeys, correspondences: state.correspondences }
    const opened = await openEnvelope(state.suite, me, received.envelope.slice(), wallClockMs())
    if (opened.kind === 'drop') {
      // `replayed`: it was read before, and the mailbox did not hear that it could delete it.
      if (opened.reason !== 'replayed') this.#listener.dropped(opened.reason)
      return
    }
    const from = peerIdText(opened.from)
    const content = tryDecodeContent(opened.content)
    const address = deviceAddress(from, peerIdText(opened.correspondence.mailbox ?? opened.from))
    if (!state.has(address) && !state.makesRoom(batch.changes)) return this.#listener.dropped('too-much-held')
    const peer = state.peer(address)
    const card = content?.card?.slice() ?? peer.card
    state.setPrekeys(opened.prekeys, batch.changes)
    state.setPeer(address, { ...peer, correspondence: opened.correspondence, card }, batch.changes)
    // The session goes on, so that mail works again after an unblock. The peer gets no receipt.
    if (await this.#outlet.isBlocked(from)) return this.#listener.dropped('stranger')
    if (content === undefined) return this.#listener.dropped('malformed')
    for (const receipt of content.receipts ?? [])
      batch.receipts.push({ from, receipt: { ...receipt, id: receipt.id.slice() } })
    const { message, part } = content
    const { priority } = received
    if (message !== undefined) {
      const { id, sentAtMs, data } = message
      this.#add({ from, id: id.slice(), sentAtMs, data: data.slice(), priority }, batch)
    } else if (part !== undefined) await this.#addPart(from, part, priority, batch)
  }

  #add(message: Omit<InboxMessage, 'order'>, batch: Batch): void {
    this.#addDelivered(message.from, message.id, batch)
    if (!this.#state.ids.add(message.from, message.id)) return // A link brought it before, or it came twice.
    this.#waiting.add(keyOf(message.from, message.id))
    const order = this.#nextOrder++
    batch.changes.set(numbered(IN, order), packIn(message))
    batch.messages.push({ ...message, order })
  }

  async #addPart(
    from: PeerId,
    part: MailPart,
    priority: InboxMessage['priority'],
    batch: Batch,
  ): Promise<void> {
    const [id, { sentAtMs }] = [part.id.slice(), part]
    if (this.#state.ids.has(from, id)) return this.#addDelivered(from, id, batch) // A link brought it whole.
    const data = await this.#reassembly.add(from, part, batch.changes)
    if (data === undefined) return
    if (typeof data === 'string') return this.#listener.dropped(data)
    this.#add({ from, id, sentAtMs, data, priority }, batch)
  }

  #addDelivered(from: PeerId, id: Uint8Array, { changes, senders }: Batch): void {
    this.#state.addReceipt(from, { id, state: 'delivered' }, changes)
    senders.add(from)
  }

  #deleteSoon(message: FinishedMessage): void {
    this.#undeleted++
    this.#handled.push(message)
    if (this.#handled.length === 1) setTimeout(() => void this.#deleteHandled(), DELETE_TOGETHER_MS)
  }

  async #deleteHandled(): Promise<void> {
    const handled = this.#handled
    this.#handled = []
    if (handled.length > 0) await this.#state.inTurn(() => this.#delete(handled))
  }

  /** If the storage fails, the deletion is tried again. If the client ends before, the next run delivers the messages again. */
  async #delete(messages: readonly FinishedMessage[]): Promise<void> {
    const changes: Changes = new Map()
    for (const { order, from, id, state } of messages) {
      changes.set(numbered(IN, order), undefined)
      this.#state.addReceipt(from, { id, state }, changes)
    }
    if (!(await this.#commit(changes))) {
      this.#handled.push(...messages)
      if (!this.#isClosed) setTimeout(() => void this.#deleteHandled(), RETRY_MS)
      return
    }
    this.#undeleted -= messages.length
    if (this.#isClosed) return
    for (const { from } of messages) this.#listener.owesReceipts(from)
    if (!this.#isReading) void this.#readAll()
  }
}

function keyOf(from: PeerId, id: Uint8Array): string {
  return `${from} ${toBase64url(id)}`
}
