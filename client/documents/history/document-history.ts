// Implements `openMailHistory()`, which keeps the messages of a mail channel in one of the user's
// private documents, so that they are the same on all of the user's devices.
//
// This class records what happens on the channel, and presents it to the application. store.ts has
// the document's layout, file-outbox.ts sends the messages that contain files, and file-copies.ts
// keeps those files.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import {
  type Channel,
  type FeatureHost,
  type Handle,
  Listeners,
  type On,
  type To,
} from '../../core/index.ts'
import { getExtensions, parseRecipient, sendToEach, watchSends } from '../../core/internals.ts'
import type { SharedDocument } from '../api.ts'
import type { HistoryMessage, MailHistory, MailHistoryEvents } from './api.ts'
import {
  findFiles,
  isBlob,
  isReference,
  readStamp,
  removeStamp,
  replaceFiles,
} from './content-files.ts'
import { FileCopies } from './file-copies.ts'
import { FileOutbox, ignoreIfStillQueued } from './file-outbox.ts'
import { HistoryStore, type ListedMessage, sentKey, waitUntilSaved } from './store.ts'

interface User {
  readonly userId: string
}

/** What the application sees. It is built when it is first read after a change. */
type Snapshot<Content> = Pick<MailHistory<Content>, 'messages' | 'unread'>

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

export class DocumentHistory<Content> implements MailHistory<Content> {
  readonly #host: FeatureHost
  readonly #document: SharedDocument
  readonly #channel: Channel
  readonly #store: HistoryStore
  readonly #fileOutbox: FileOutbox
  readonly #fileCopies: FileCopies
  readonly #listeners = new Listeners<MailHistoryEvents>('history', ['change'])
  #snapshot: Snapshot<Content> | undefined

  readonly on: On<MailHistoryEvents> = (event, listener) => this.#listeners.add(event, listener)

  constructor(host: FeatureHost, document: SharedDocument, name: string, channel: Channel) {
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

    this.#fileOutbox = new FileOutbox(host, document, this.#store, channel, reportChange)
    this.#fileCopies = new FileCopies(host, document, this.#store)

    doc.on('update', reportChange)
    document.on('state', reportChange)

    getExtensions(host).mailRouter?.watchSent((mailId) => this.#markSent(mailId), signal)

    const stopListening = this.#listen(name)
    signal.addEventListener('abort', () => {
      doc.off('update', reportChange)
      stopListening()
    })
  }

  get state(): Handle['state'] {
    return this.#document.state
  }

  get error(): WaypostError | undefined {
    return this.#document.error
  }

  get messages(): MailHistory<Content>['messages'] {
    this.#snapshot ??= this.#createSnapshot()
    return this.#snapshot.messages
  }

  get unread(): MailHistory['unread'] {
    this.#snapshot ??= this.#createSnapshot()
    return this.#snapshot.unread
  }

  conversation(userId: string | undefined): HistoryMessage<Content>[] {
    return this.messages.filter((message) => message.userId === userId)
  }

  async send(content: unknown, options: { readonly to: User | readonly User[] }): Promise<void> {
    const recipients = [options?.to].flat()
    if (recipients.some((recipient) => typeof recipient?.userId !== 'string')) {
      throw new TypeError('history.send: `to` must be { userId }, or a list of them')
    }

    this.#document.signal.throwIfAborted()

    const isSelf = (user: To) => (user as User).userId === this.#host.waypost.userId
    const sendTo = (user: To) =>
      this.#channel
        .send(content, { to: { userId: (user as User).userId } })
        .catch(ignoreIfStillQueued)
        .catch(ignoreIfDeleted)

    if (findFiles(content, isBlob).length > 0) {
      // As with `sendToEach`, a message to nobody but the sender fails instead of vanishing.
      const addressed = recipients.filter((user) => !isSelf(user) || recipients.every(isSelf))
      await this.#fileOutbox.add(content, [...new Set(addressed.map(({ userId }) => userId))])
    } else if (Array.isArray(options.to)) {
      await sendToEach(recipients, sendTo, isSelf)
    } else {
      await sendTo(options.to as User)
    }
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
      getExtensions(this.#host).mailRouter?.cancel(mailId)
    }

    this.#store.delete(id)
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  #createSnapshot(): Snapshot<Content> {
    const listed = this.#store.list().sort(compareMessages)

    const unread = new Map<string | undefined, number>()
    for (const { userId } of listed.filter(({ state }) => state === 'unread')) {
      unread.set(userId, (unread.get(userId) ?? 0) + 1)
    }

    return { messages: listed.map((message) => this.#present(message)), unread }
  }

  #present(message: ListedMessage): HistoryMessage<Content> {
    const { key, userId, isOwn, sentAtMs, state, error } = message

    let { content } = message
    if (message.files.length > 0) {
      content = replaceFiles(content, isReference, (file) =>
        this.#fileCopies.resolve(removeStamp(file)),
      )
    }

    const sentAt = new Date(sentAtMs)
    const progress = state === 'pending' ? this.#fileOutbox.getProgress(key) : undefined
    return { id: key, userId, isOwn, content: content as Content, sentAt, state, progress, error }
  }

  #listen(name: string): () => void {
    const stopMessages = this.#channel.on('message', async (content, { id, from, to, sentAt }) => {
      const stamp = readStamp(content)
      const sender = from.userId ?? from.id

      // Only a copy of what the user has sent from another device names a recipient.
      const isOwn = to !== undefined
      const key = isOwn ? sentKey(id) : `received ${sender} ${stamp?.id ?? id}`
      this.#store.add(key, {
        userId: (to ?? from).userId,
        isOwn,
        encodedContent: encodeCbor([content], 'message'),
        sentAtMs: stamp?.writtenAtMs ?? sentAt.getTime(),
      })

      // Mail is deleted once this listener has finished, so the message must be saved by then.
      await waitUntilSaved(this.#document)
    })

    // A `handled` receipt only means that the recipient's history has stored the message.
    const stopReceipts = this.#channel.on('receipt', ({ id, state }) =>
      this.#store.setOutcome(id, state === 'handled' ? 'delivered' : state),
    )

    // A message with a stamp comes from the file outbox, which has listed it already.
    const stopSends = watchSends(this.#host, (channel, content, to, sending) => {
      if (channel === name && readStamp(content) === undefined) {
        this.#storeSent(content, to, sending)
      }
    })

    return () => {
      stopSends()
      stopMessages()
      stopReceipts()
    }
  }

  #storeSent(
    content: unknown,
    to: To | undefined,
    sending: Promise<unknown> & { id: string },
  ): void {
    // Invalid arguments leave nothing to list. `sending` reports them to the caller.
    const recipient = to && unlessThrown(() => parseRecipient(to))
    const encodedContent = unlessThrown(() => encodeCbor([content], 'message'))
    if (!recipient || encodedContent === undefined) {
      return
    }

    const key = sentKey(sending.id)

    // If the message is addressed to a peer id, we look up the user to whom that belongs.
    const userId = recipient.userId ?? getExtensions(this.#host).userOfKey?.(recipient.id as string)
    this.#store.add(key, { userId, isOwn: true, encodedContent, sentAtMs: Date.now() })

    sending.catch(ignoreIfStillQueued).catch((error) => this.#store.markFailed(key, error))
  }

  #markSent(mailId: string): void {
    // The user may now close the page or sign out, so this edit does not wait for the next batch.
    if (this.#store.markSent(mailId)) {
      this.#document.sync().catch(this.#host.report.failure('saving a mail history'))
    }
  }
}
