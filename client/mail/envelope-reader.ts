// Processes the envelopes that arrive from this client's mailbox. Each message is decrypted, stored
// and acknowledged before the application receives it. It is deleted from storage once the
// application has handled it, so a crash in between causes a redelivery rather than a loss.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { concat } from '../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../protocol/core/base/drops.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { Queue } from '../../protocol/core/base/queue.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { openEnvelope } from '../../protocol/mail/crypto/decryption.ts'
import type { MailDrop } from '../../protocol/mail/crypto/drops.ts'
import { withProof } from '../../protocol/mail/crypto/session-record.ts'
import {
  type MailPart,
  type MailReceipt,
  tryDecodeContent,
} from '../../protocol/mail/envelope-content.ts'
import {
  MAIL_INBOX_BYTES_MAX,
  MAIL_MESSAGE_BYTES_MAX,
  MAIL_PARTIALS_OF_PEER_MAX,
  MAIL_PARTS_MAX,
} from '../../protocol/mail/limits.ts'
import { deviceAddress } from '../../protocol/mail/mailbox/devices.ts'
import type { ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import { type FeatureHost, type Storage, wallClockMs } from '../core/index.ts'
import type { MessageOutlet } from './channel-router.ts'
import { openWithSealingKey } from './next-login.ts'
import type { MailState } from './state.ts'
import { type Changes, IN, type InRecord, PART, packIn, partName, unpackIn } from './storage.ts'

/** Maximum number of incomplete messages from all peers together. */
const MAIL_PARTIALS_MAX = 16
/**
 * Maximum number of messages that the application has not handled yet. Beyond it, the client stops
 * reading, and further envelopes wait in the mailbox.
 */
const MAIL_INBOX_MESSAGES_MAX = 1_000
/** Maximum number of envelopes that are decrypted and stored in one commit. */
const BATCH_ENVELOPES_MAX = 64

interface IncompleteMessage {
  readonly from: string
  /** The sizes of the parts, by index. */
  readonly sizes: Map<number, number>
}

/**
 * Reassembles messages that arrive in several parts. The parts are in storage, and only their
 * indexes and sizes are in memory. The number of incomplete messages is limited, both per peer and
 * in total.
 */
class Reassembly {
  readonly #storage: Storage
  /** The incomplete messages, keyed by peer and message id. The oldest comes first. */
  readonly #messages = new Map<string, IncompleteMessage>()

  constructor(storage: Storage) {
    this.#storage = storage
  }

  async restore(): Promise<void> {
    for (const [name, bytes] of await this.#storage.list(PART)) {
      const [from = '', id = '', index] = name.slice(PART.length).split('/')
      this.#at(from, id).sizes.set(Number(index), bytes.length)
    }
  }

  /**
   * Adds a part to the commit. Returns the whole message if it is now complete. If this or an older
   * message had to be dropped, returns the reason.
   */
  async add(
    from: PeerId,
    part: MailPart,
    changes: Changes,
  ): Promise<Uint8Array | DropReason | undefined> {
    const { index, count, bytes } = part
    const id = toBase64url(part.id)
    if (count > MAIL_PARTS_MAX) return 'too-large'
    const { sizes } = this.#at(from, id)
    sizes.set(index, bytes.length)
    if ([...sizes.values()].reduce((sum, size) => sum + size, 0) > MAIL_MESSAGE_BYTES_MAX) {
      this.#delete(`${from}/${id}`, changes)
      return 'too-large'
    }
    changes.set(partName(from, id, index), bytes.slice())
    const indices = Array.from({ length: count }, (_, i) => i)
    if (!indices.every((i) => sizes.has(i))) return this.#deleteTooMany(from, changes)
    const parts = await Promise.all(
      indices.map((i) => {
        const name = partName(from, id, i)
        return changes.get(name) ?? this.#storage.get(name)
      }),
    )
    this.#delete(`${from}/${id}`, changes)
    // If the storage lost a part, the message cannot be completed any more.
    return parts.every((part) => part !== undefined) ? concat(parts) : 'malformed'
  }

  #at(from: string, id: string): IncompleteMessage {
    const key = `${from}/${id}`
    const message = this.#messages.get(key) ?? { from, sizes: new Map() }
    this.#messages.set(key, message)
    return message
  }

  #deleteTooMany(from: PeerId, changes: Changes): DropReason | undefined {
    const ofPeer = [...this.#messages].filter(([, message]) => message.from === from)
    const isTooManyOfPeer = ofPeer.length > MAIL_PARTIALS_OF_PEER_MAX
    if (!isTooManyOfPeer && this.#messages.size <= MAIL_PARTIALS_MAX) return undefined
    const [oldest] = isTooManyOfPeer ? ofPeer : this.#messages
    if (oldest !== undefined) this.#delete(oldest[0], changes)
    return 'too-much-held'
  }

  #delete(key: string, changes: Changes): void {
    for (const index of this.#messages.get(key)?.sizes.keys() ?? [])
      changes.set(`${PART}${key}/${index}`, undefined)
    this.#messages.delete(key)
  }
}

/**
 * How many messages the application may be handling at once, so that handlers that never settle
 * cannot drain the whole inbox.
 */
const HANDLING_MAX = 64

export interface InboxMessage extends InRecord {
  /** The number under which the message is stored. */
  readonly order: number
}

/**
 * Received messages that the application has not handled yet. They are delivered by priority, and
 * in arrival order within a priority.
 */
export class Inbox {
  /** One queue per priority, starting with the most urgent. */
  readonly #queues: readonly Queue<InboxMessage>[] = PRIORITIES.map(() => new Queue())
  #handling = 0
  /** The number and total size of the messages that are queued or being handled. */
  size = 0
  bytes = 0

  add(messages: readonly InboxMessage[]): void {
    for (const message of messages) {
      this.#queues[PRIORITIES.indexOf(message.priority)]?.push(message)
      this.size++
      this.bytes += message.data.length
    }
  }

  /**
   * Delivers messages for as long as `isReady` returns true, and continues each time a delivery
   * settles.
   */
  drain(isReady: () => boolean, deliver: (message: InboxMessage) => Promise<unknown>): void {
    while (this.#handling < Math.min(HANDLING_MAX, this.size) && isReady()) {
      const message = this.#queues.find(({ length }) => length > 0)?.shift() as InboxMessage
      this.#handling++
      const settled = () => {
        this.#handling--
        this.size--
        this.bytes -= message.data.length
        this.drain(isReady, deliver)
      }
      void deliver(message).then(settled, settled)
    }
  }
}

export interface ReaderListener {
  /** The contents of these envelopes have been committed, so the mailbox can delete them. */
  stored(envelopeIds: readonly Uint8Array[], unreadableIds: readonly Uint8Array[]): void
  receipt(from: PeerId, receipt: MailReceipt): void
  owesReceipts(to: PeerId): void
  dropped(reason: DropReason | MailDrop): void
  /**
   * Reading failed partway, so the in-memory state must be discarded. The envelopes are still in
   * the mailbox.
   */
  broken(problem: unknown): void
}

/**
 * The delay before a failed commit is retried. Nothing is deleted from the mailbox in the meantime.
 */
const RETRY_MS = 2_000
/** Deletions of handled messages are batched for this long. */
const DELETE_TOGETHER_MS = 20
/**
 * How many messages that arrived over a link are remembered, in case a mailed copy follows and
 * needs a `read` receipt.
 */
const HANDLED_BY_LINK_MAX = 4_096

interface FinishedMessage extends Pick<InboxMessage, 'from' | 'id'> {
  /** The message's number in storage. A message from a link has none. */
  readonly order?: number
  readonly state: 'read' | 'failed'
}

interface Batch {
  readonly changes: Changes
  readonly messages: InboxMessage[]
  readonly receipts: { readonly from: PeerId; readonly receipt: MailReceipt }[]
  readonly senders: Set<PeerId>
  readonly unreadable: Uint8Array[]
}

export class EnvelopeReader {
  readonly #host: FeatureHost
  readonly #state: MailState
  readonly #outlet: Omit<MessageOutlet, 'report'>
  readonly #listener: ReaderListener
  readonly #inbox = new Inbox()
  readonly #reassembly: Reassembly
  /** The keys of messages that have been decrypted but not yet delivered to the application. */
  readonly #waiting = new Set<string>()
  readonly #handledByLink = new BoundedMap<string, true>(HANDLED_BY_LINK_MAX)
  #envelopes: ReceivedEnvelope[] = []
  #isReading = false
  #isClosed = false
  #nextOrder = 0
  #handled: FinishedMessage[] = []
  /** Messages that the application has handled, but whose deletion is not committed yet. */
  #undeleted = 0

  constructor(
    state: MailState,
    host: FeatureHost,
    outlet: Omit<MessageOutlet, 'report'>,
    listener: ReaderListener,
  ) {
    this.#host = host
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
      const order = Number(name.slice(IN.length))
      this.#nextOrder = Math.max(this.#nextOrder, order + 1)
      if (record !== undefined) messages.push({ ...record, order })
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

  /**
   * Records that the application has handled a message before any mailed copy arrived. Its id is
   * committed as promptly as the deletion of a mailed message, so that a copy is dropped even after
   * a quick reload. The copy gets a `read` receipt of its own, because its sender may have
   * restarted and be waiting for one.
   */
  handledByLink(from: PeerId, id: Uint8Array): void {
    if (!this.#state.ids.add(from, id)) return
    this.#handledByLink.set(keyOf(from, id), true)
    this.#deleteSoon({ from, id, state: 'read' })
  }

  /** Commits pending deletions, so that handled messages are not delivered again. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#deleteHandled()
  }

  read(envelopes: readonly ReceivedEnvelope[]): void {
    for (const envelope of envelopes) this.#envelopes.push(envelope)
    if (!this.#isReading) void this.#readAll()
  }

  deliver(): void {
    this.#inbox.drain(
      () => !this.#isClosed,
      async (message) => {
        const { from, id, data } = message
        const userId = await this.#outlet.userOf(from)
        if (this.#isClosed) return
        this.#waiting.delete(keyOf(from, id))
        const isHandled = await this.#outlet.deliver({
          from,
          userId,
          id: toBase64url(id),
          data,
          via: 'mailbox',
        })
        this.#deleteSoon({ ...message, state: isHandled ? 'read' : 'failed' })
      },
    )
  }

  /**
   * While the inbox is full we stop acknowledging, so the mailbox sends at most one more window of
   * envelopes.
   */
  get #hasRoom(): boolean {
    return this.#inbox.size < MAIL_INBOX_MESSAGES_MAX && this.#inbox.bytes < MAIL_INBOX_BYTES_MAX
  }

  async #readAll(): Promise<void> {
    this.#isReading = true
    while (this.#envelopes.length > 0 && this.#hasRoom && !this.#isClosed) {
      const envelopes = this.#envelopes.splice(0, BATCH_ENVELOPES_MAX)
      try {
        await this.#state.exclusively(() => this.#readBatch(envelopes))
      } catch (problem) {
        return this.#listener.broken(problem)
      }
    }
    this.#isReading = false
  }

  async #readBatch(envelopes: readonly ReceivedEnvelope[]): Promise<void> {
    const batch: Batch = {
      changes: new Map(),
      messages: [],
      receipts: [],
      senders: new Set(),
      unreadable: [],
    }
    for (const envelope of envelopes) await this.#open(envelope, batch)
    this.#state.ids.save(batch.changes)
    while (!(await this.#commit(batch.changes))) {
      if (this.#isClosed) return
      await sleep(RETRY_MS)
    }
    if (this.#isClosed) return
    this.#listener.stored(
      envelopes.map(({ id }) => id.slice()),
      batch.unreadable,
    )
    for (const { from, receipt } of batch.receipts) this.#listener.receipt(from, receipt)
    for (const peer of batch.senders) this.#listener.owesReceipts(peer)
    this.#inbox.add(batch.messages)
    this.deliver()
  }

  /**
   * Resolves to false if the commit failed, in which case the client's status shows the error. We
   * commit even if nothing has changed, because a commit fails once another tab has become the
   * leader. Without that check, a former leader could acknowledge envelopes that it failed to
   * decrypt only because its keys are stale.
   */
  #commit(changes: Changes): Promise<boolean> {
    return this.#state.storage.commit(changes).then(
      () => true,
      () => false,
    )
  }

  async #open(received: ReceivedEnvelope, batch: Batch): Promise<void> {
    const state = this.#state
    const me = { id: state.me.id, prekeys: state.prekeys, sessionRecords: state.sessionRecords }
    const envelope = received.envelope.slice()
    let opened = await openEnvelope(state.suite, me, envelope, wallClockMs())
    const isForDevice = opened.kind !== 'drop' || opened.reason !== 'not-for-us'
    if (!isForDevice) opened = await openWithSealingKey(this.#host, envelope)
    if (opened.kind === 'drop') {
      // A replay is normal: we read the envelope before, but our acknowledgement was lost.
      if (opened.reason === 'replayed') return
      batch.unreadable.push(received.id.slice())
      return this.#listener.dropped(opened.reason)
    }
    const from = peerIdText(opened.from)
    const content = tryDecodeContent(opened.content)
    const address = deviceAddress(from, peerIdText(opened.sessionRecord.mailbox ?? opened.from))
    if (!state.has(address) && !state.makeRoom(batch.changes))
      return this.#listener.dropped('too-much-held')
    const peer = state.peer(address)
    const accessKey = content?.accessKey?.slice() ?? peer.accessKey
    // Our former devices have the sealing key too, so an envelope for that key must not affect
    // sessions, known keys or receipts.
    const receipts = (isForDevice && content?.receipts) || []
    if (isForDevice) {
      const sessionRecord = await withProof(state.suite, opened.sessionRecord, content?.proof)
      const confirmed = receipts.map(({ id }) => toBase64url(id))
      const unconfirmed = peer.unconfirmed.filter(({ id }) => !confirmed.includes(id))
      state.setPrekeys(opened.prekeys, batch.changes)
      state.setPeer(address, { ...peer, sessionRecord, accessKey, unconfirmed }, batch.changes)
    } else if (peer.accessKey === undefined)
      state.setPeer(address, { ...peer, accessKey }, batch.changes)
    // The session is updated even for a blocked peer, so that its mail can still be decrypted after
    // it is unblocked. A blocked peer gets no receipt.
    if (await this.#outlet.isBlocked(from)) return this.#listener.dropped('stranger')
    if (content === undefined) return this.#listener.dropped('malformed')
    for (const receipt of receipts)
      batch.receipts.push({ from, receipt: { ...receipt, id: receipt.id.slice() } })
    const { message, part } = content
    const { priority } = received
    if (message !== undefined) {
      const { id, sentAtMs, data } = message
      this.#add({ from, id: id.slice(), sentAtMs, data: data.slice(), priority }, batch)
    } else if (part !== undefined) await this.#addPart(from, part, priority, batch)
  }

  #add(message: Omit<InboxMessage, 'order'>, batch: Batch): void {
    this.#addReceipt(message.from, message.id, batch)
    // Ignore a message that has already arrived by link or by mail.
    if (!this.#state.ids.add(message.from, message.id)) return
    this.#waiting.add(keyOf(message.from, message.id))
    const order = this.#nextOrder++
    batch.changes.set(IN + order, packIn(message))
    batch.messages.push({ ...message, order })
  }

  async #addPart(
    from: PeerId,
    part: MailPart,
    priority: InboxMessage['priority'],
    batch: Batch,
  ): Promise<void> {
    const [id, { sentAtMs }] = [part.id.slice(), part]
    // The message has already arrived in full. Only its last part gets a receipt, so that the
    // sender gets just one.
    if (this.#state.ids.has(from, id))
      return part.index === part.count - 1 ? this.#addReceipt(from, id, batch) : undefined
    const data = await this.#reassembly.add(from, part, batch.changes)
    if (data === undefined) return
    if (typeof data === 'string') return this.#listener.dropped(data)
    this.#add({ from, id, sentAtMs, data, priority }, batch)
  }

  #addReceipt(from: PeerId, id: Uint8Array, { changes, senders }: Batch): void {
    const state = this.#handledByLink.has(keyOf(from, id)) ? 'read' : 'delivered'
    this.#state.addReceipt(from, { id, state }, changes)
    senders.add(from)
  }

  #deleteSoon(message: FinishedMessage): void {
    this.#undeleted++
    this.#handled.push(message)
    if (this.#handled.length === 1) setTimeout(() => void this.#deleteHandled(), DELETE_TOGETHER_MS)
  }

  async #deleteHandled(): Promise<void> {
    await this.#state.exclusively(() => this.#delete(this.#handled.splice(0)))
  }

  /**
   * Deletes handled messages, retrying if storage fails. If the client closes first, its next run
   * delivers them again.
   */
  async #delete(messages: readonly FinishedMessage[]): Promise<void> {
    if (messages.length === 0) return
    const changes: Changes = new Map()
    for (const { order, from, id, state } of messages) {
      if (order !== undefined) changes.set(IN + order, undefined)
      this.#state.addReceipt(from, { id, state }, changes)
    }
    this.#state.ids.save(changes)
    if (!(await this.#commit(changes))) {
      this.#state.ids.unsaved(changes)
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
