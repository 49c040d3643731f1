// Implements `openMailHistory()`, which keeps the messages of a mail channel in one of the user's
// private documents, so that they are the same on all of the user's devices.
//
// This class presents the history to the application. store.ts has the document's layout,
// recorder.ts writes the channel's traffic into it, file-outbox.ts sends the messages that contain
// files, and file-copies.ts keeps those files from expiring.

import { ATTACHMENT_TTL_MAX_MS } from '../../../protocol/attachments/limits.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type Channel,
  checkDuration,
  type FeatureHost,
  type Handle,
  Listeners,
  type On,
  oncePer,
  type Schema,
  type To,
} from '../../core/index.ts'
import { getExtensions, sendToEach } from '../../core/internals.ts'
import type { SharedDocument } from '../api.ts'
import { attachReference, toOwningDocument } from '../attachments.ts'
import type { OpenedDocument } from '../sync-engine.ts'
import type { HistoryMessage, MailHistory, MailHistoryEvents } from './api.ts'
import { findFiles, isBlob, isReference, replaceFiles } from './content-files.ts'
import { ContentValidator } from './content-validator.ts'
import { type AttachReceived, FileCopies } from './file-copies.ts'
import { FileOutbox } from './file-outbox.ts'
import { ignoreIfSentLater, mailToUser } from './mailing.ts'
import { recordChannel } from './recorder.ts'
import { withoutStamp } from './stamps.ts'
import { HistoryStore, type ListedMessage } from './store.ts'

interface User {
  readonly userId: string
}

/** The channel whose messages the history keeps. */
interface MailChannel {
  readonly name: string
  readonly channel: Channel
  readonly schema: Schema<unknown> | undefined
}

interface SendOptions {
  readonly to: User | readonly User[]
  readonly ttlMs?: number
}

/** The number of unread messages, by their sender's user id. Guests count under undefined. */
type UnreadCounts = ReadonlyMap<string | undefined, number>

/** What the application sees. It is built when it is first read after a change. */
interface Snapshot<Content> {
  readonly messages: readonly HistoryMessage<Content>[]
  readonly invalid: readonly HistoryMessage[]
  readonly unread: UnreadCounts
}

/** The keys break ties, so that all devices list the same order. */
function compareMessages(one: ListedMessage, other: ListedMessage): number {
  return one.sentAtMs - other.sentAtMs || (one.key < other.key ? -1 : 1)
}

/** `history.send()` takes no signal, so only `history.delete()` can abort it. */
function ignoreIfDeleted(error: WaypostError): void {
  if (error.code !== 'aborted') {
    throw error
  }
}

/** The user owns the history's document, so only their token can make it read-only. */
const toMissingRightError = oncePer((_: WaypostError) => {
  const problem =
    "the history is saved only on this device, because the user lacks the right 'send'"
  const hint = "Add it to the user's `rights`. The history then catches up by itself."
  return new WaypostError('not-allowed', problem, { hint })
})

export class DocumentHistory<Content> implements MailHistory<Content> {
  readonly #host: FeatureHost
  readonly #document: SharedDocument
  readonly #channel: Channel
  readonly #store: HistoryStore
  readonly #validator: ContentValidator
  readonly #fileOutbox: FileOutbox
  readonly #fileCopies: FileCopies
  readonly #listeners = new Listeners<MailHistoryEvents>('history', ['change'])
  #snapshot: Snapshot<Content> | undefined

  readonly on: On<MailHistoryEvents> = (event, listener, options) =>
    this.#listeners.add(event, listener, options)

  constructor(host: FeatureHost, opened: OpenedDocument, { name, channel, schema }: MailChannel) {
    const { handle: document, engine } = opened
    const { doc, signal } = document
    signal.throwIfAborted()

    this.#host = host
    this.#document = document
    this.#channel = channel
    this.#store = new HistoryStore(doc)

    const reportChange = () => {
      this.#snapshot = undefined
      this.#listeners.emit('change')
    }

    const owner = toOwningDocument(engine.document)
    const attachReceived: AttachReceived = (file, senderBytes) =>
      attachReference(host.waypost, file, { signal }, owner, senderBytes)

    this.#validator = new ContentValidator(schema, reportChange)
    this.#fileOutbox = new FileOutbox(host, opened, this.#store, channel, reportChange)
    this.#fileCopies = new FileCopies(host, document, this.#store, attachReceived)

    doc.on('update', reportChange)
    document.on('state', reportChange)
    signal.addEventListener('abort', () => doc.off('update', reportChange))

    recordChannel({ host, document, opened, store: this.#store, channel, channelName: name })
  }

  get state(): Handle['state'] {
    return this.#document.state
  }

  get error(): WaypostError | undefined {
    const { error } = this.#document
    return error?.code === 'read-only' ? toMissingRightError(error) : error
  }

  get messages(): readonly HistoryMessage<Content>[] {
    this.#snapshot ??= this.#createSnapshot()
    return this.#snapshot.messages
  }

  get invalid(): readonly HistoryMessage[] {
    this.#snapshot ??= this.#createSnapshot()
    return this.#snapshot.invalid
  }

  get unread(): UnreadCounts {
    this.#snapshot ??= this.#createSnapshot()
    return this.#snapshot.unread
  }

  conversation(userId: string | undefined): HistoryMessage<Content>[] {
    return this.messages.filter((message) => message.userId === userId)
  }

  async send(content: unknown, options: SendOptions): Promise<void> {
    const recipients = [options?.to].flat()
    if (recipients.some((recipient) => typeof recipient?.userId !== 'string')) {
      throw new TypeError('history.send: `to` must be { userId }, or a list of them')
    }

    // Mail can wait for as long as its files can. The channel checks this only after their upload.
    const { to, ttlMs } = options
    checkDuration('history.send: ttlMs', ttlMs, ATTACHMENT_TTL_MAX_MS)
    this.#document.signal.throwIfAborted()

    const others = recipients.filter(({ userId }) => userId !== this.#host.waypost.userId)
    if (others.length === 0 && recipients.length > 0) {
      throw new WaypostError('not-allowed', 'history.send: a user cannot write to themselves', {
        hint: "Name another user in `to`. Keep a user's own notes in a document.",
      })
    }

    if (findFiles(content, isBlob).length > 0) {
      const userIds = others.map(({ userId }) => userId)
      return this.#sendWithFiles(content, userIds, ttlMs)
    }

    // We wait only if we must, so that the message is listed by the time that this call returns.
    const checking = this.#validator.checkOutgoing(content)
    if (checking instanceof Promise) {
      await checking
      this.#document.signal.throwIfAborted() // Otherwise it would be sent, but never be listed.
    }

    if (Array.isArray(to)) {
      const sendTo = (user: To) => this.#mail(content, user as User, ttlMs)

      // This rejects with one error that lists the recipients who failed.
      await sendToEach(others, sendTo)
    } else {
      await this.#mail(content, to as User, ttlMs)
    }
  }

  /** The message gets into the history through `recordChannel`, which sees every `send()`. */
  #mail(content: unknown, { userId }: User, ttlMs: number | undefined): Promise<unknown> {
    return mailToUser(this.#channel, content, userId, ttlMs)
      .catch(ignoreIfSentLater)
      .catch(ignoreIfDeleted)
  }

  #sendWithFiles(content: unknown, userIds: readonly string[], ttlMs?: number): Promise<void> {
    const recipients = [...new Set(userIds)]
    const check = async (withReferences: unknown) => this.#validator.checkOutgoing(withReferences)
    return this.#fileOutbox.add(content, recipients, { ttlMs, check })
  }

  markRead(userId: string | undefined): void {
    if (this.#document.signal.aborted) {
      return
    }

    const unread = this.conversation(userId).filter(({ state }) => state === 'unread')
    this.#store.markRead(unread.map(({ id }) => id))
  }

  delete(id: string): void {
    this.#document.signal.throwIfAborted()

    const mailId = this.#store.getMailId(id)
    if (mailId !== undefined && this.#store.isPending(id)) {
      getExtensions(this.#host).messageRouter?.cancel(mailId)
    }

    this.#store.delete(id)
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  #createSnapshot(): Snapshot<Content> {
    const { valid, invalid } = this.#validator.partition(this.#store.list().sort(compareMessages))

    const unread = new Map<string | undefined, number>()
    for (const { userId } of valid.filter(({ state }) => state === 'unread')) {
      unread.set(userId, (unread.get(userId) ?? 0) + 1)
    }

    const convert = (message: ListedMessage) => this.#toHistoryMessage(message)
    return { messages: valid.map(convert), invalid: invalid.map(convert), unread }
  }

  #toHistoryMessage(message: ListedMessage): HistoryMessage<Content> {
    const { key, userId, isOwn, sentAtMs, state } = message

    // Each reference to a file should lead to our lasting copy, and lose the id that the sender's
    // outbox has added to it (its stamp).
    let { content } = message
    if (message.files.length > 0) {
      content = replaceFiles(content, isReference, (file) =>
        this.#fileCopies.resolve(withoutStamp(file)),
      )
    }

    const sentAt = new Date(sentAtMs)
    const progress = state === 'pending' ? this.#fileOutbox.getProgress(key) : undefined
    const error = state === 'pending' ? this.#fileOutbox.getError(key) : message.error
    return { id: key, userId, isOwn, content: content as Content, sentAt, state, progress, error }
  }
}
