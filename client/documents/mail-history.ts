// The history of a mail channel, which is kept in one of the user's private documents.
//
// All of the user's devices receive a message and store it under the same key, so it is stored
// once. What changes later is kept in maps of its own, where a device that stores it late cannot
// undo it.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type CallOptions,
  type Channel,
  type ChannelOptions,
  type Handle,
  Listeners,
  type On,
} from '../core/index.ts'
import type { SharedDocument } from './api.ts'

/** The options of `openMailHistory()`. */
export interface MailHistoryOptions<Content>
  extends CallOptions,
    Pick<ChannelOptions<Content>, 'schema'> {}

/** A message that the user has sent or received. */
export interface HistoryMessage<Content = unknown> {
  /** Unique within the history, and suitable as a React key. */
  readonly id: string
  /** The other user in the conversation. It is undefined if a guest has sent the message. */
  readonly userId: string | undefined
  /** True if this user has sent the message, from any device. */
  readonly isOwn: boolean
  readonly content: Content
  /** By the sender's clock, which may be wrong. */
  readonly sentAt: Date
  /**
   * A received message is `unread` or `read`. One of your own is `pending` until a device of its
   * recipient has it.
   */
  readonly state: 'unread' | 'read' | 'pending' | 'delivered' | 'failed' | 'expired'
}

/** The events of a `MailHistory`. */
export interface MailHistoryEvents {
  /** `messages`, `state` or `error` has changed. */
  change(): void
}

/** A mail channel whose messages are kept, and are the same on all of the user's devices. */
export interface MailHistory<Content = unknown> extends Pick<Handle, 'state' | 'error'> {
  /** The messages of all conversations, oldest first. Each change produces a new array. */
  readonly messages: readonly HistoryMessage<Content>[]
  /**
   * Lists a message at once, and sends it. Resolves when it is in the recipient's mailbox, or has
   * waited in this device's outbox for 30 seconds. Its `state` tells what happens after that.
   *
   * @throws {WaypostError} the errors of `channel.send()`. The message is then listed as `failed`.
   * @example
   * const history = await openMailHistory<string>(waypost, 'dm')
   * await history.send('Lunch?', { to: { userId: 'bob' } })
   */
  send(content: Content, options: { readonly to: { readonly userId: string } }): Promise<void>
  /**
   * Marks the messages from a user as read, on all devices. Their sender is not told.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * history.markRead('bob')
   */
  markRead(userId: string | undefined): void
  /**
   * Deletes a message on all of this user's devices. The other user keeps it.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * for (const { id } of history.messages.slice(0, -1_000)) history.delete(id)
   */
  delete(id: string): void
  /**
   * Stops receiving. New mail waits until the history is opened again.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * await history.close()
   */
  close(): Promise<void>
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * history.on('change', () => console.log(history.messages.at(-1)))
   */
  readonly on: On<MailHistoryEvents>
}

interface StoredMessage<Content> {
  readonly userId: string | undefined
  readonly isOwn: boolean
  readonly content: Content
  readonly sentAtMs: number
}

const ownKey = (messageId: string) => `sent ${messageId}`

/** Stores the channel's messages and receipts in the document, until that closes. */
export class DocumentHistory<Content> implements MailHistory<Content> {
  readonly #document: SharedDocument
  readonly #channel: Channel<Content>
  readonly #listeners = new Listeners<MailHistoryEvents>('history', ['change'])
  readonly #storedMessages
  /** The state of each message that is no longer `pending` or `unread`. */
  readonly #states
  readonly #deletedKeys
  #cachedList: readonly HistoryMessage<Content>[] | undefined

  readonly on: On<MailHistoryEvents> = (event, listener) => this.#listeners.add(event, listener)

  constructor(document: SharedDocument, channel: Channel<Content>) {
    const { doc, signal } = document
    this.#document = document
    this.#channel = channel
    this.#storedMessages = doc.getMap<StoredMessage<Content>>('messages')
    this.#states = doc.getMap<HistoryMessage['state']>('states')
    this.#deletedKeys = doc.getMap<true>('deleted')
    signal.throwIfAborted()

    // A device that did not know of a deletion may have stored the message again.
    const revived = [...this.#storedMessages.keys()].filter((key) => this.#deletedKeys.has(key))
    for (const key of revived) {
      this.delete(key)
    }

    const changed = () => {
      this.#cachedList = undefined
      this.#listeners.emit('change')
    }
    doc.on('update', changed)
    document.on('state', changed)

    const stopListening = this.#listen()
    signal.addEventListener('abort', () => {
      doc.off('update', changed)
      stopListening()
    })
  }

  get state(): Handle['state'] {
    return this.#document.state
  }

  get error(): WaypostError | undefined {
    return this.#document.error
  }

  get messages(): readonly HistoryMessage<Content>[] {
    this.#cachedList ??= [...this.#storedMessages]
      .filter(([id]) => !this.#deletedKeys.has(id))
      .sort(([oneId, one], [otherId, other]) => {
        return one.sentAtMs - other.sentAtMs || (oneId < otherId ? -1 : 1)
      })
      .map(([id, { userId, isOwn, content, sentAtMs }]) => {
        const state = this.#states.get(id) ?? (isOwn ? 'pending' : 'unread')
        return { id, userId, isOwn, content, sentAt: new Date(sentAtMs), state }
      })

    return this.#cachedList
  }

  async send(content: Content, options: { readonly to: { readonly userId: string } }) {
    const userId = options?.to?.userId
    if (typeof userId !== 'string') {
      throw new TypeError('history.send: name the recipient with { to: { userId } }')
    }

    this.#document.signal.throwIfAborted()

    const sending = this.#channel.send(content, { to: { userId } })
    const key = ownKey(sending.id)
    this.#store(key, { userId, isOwn: true, content, sentAtMs: Date.now() })

    try {
      await sending
    } catch (error) {
      // After a timeout the message stays in the outbox, and its receipt comes later.
      const isStillQueued = (error as WaypostError).messageId !== undefined
      if (!isStillQueued) {
        this.#states.set(key, 'failed')
        throw error
      }
    }
  }

  markRead(userId: string | undefined): void {
    this.#document.signal.throwIfAborted()

    const unread = this.messages.filter(
      (message) => message.userId === userId && message.state === 'unread',
    )
    this.#document.doc.transact(() => {
      for (const { id } of unread) {
        this.#states.set(id, 'read')
      }
    })
  }

  delete(id: string): void {
    this.#document.signal.throwIfAborted()

    this.#document.doc.transact(() => {
      this.#deletedKeys.set(id, true)
      this.#storedMessages.delete(id)
      this.#states.delete(id)
    })
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  #listen(): () => void {
    const stopMessages = this.#channel.on('message', async (content, { id, from, to, sentAt }) => {
      // Only a copy of what the user has sent from another device names a recipient.
      const isOwn = to !== undefined
      const key = isOwn ? ownKey(id) : `received ${from.userId ?? from.id} ${id}`
      this.#store(key, { userId: (to ?? from).userId, isOwn, content, sentAtMs: sentAt.getTime() })

      // Mail is deleted once its listener has finished.
      await this.#waitUntilSaved()
    })

    const stopReceipts = this.#channel.on('receipt', ({ id, state }) => {
      // `delivered` is final. A `read` receipt counts as that too, because it only means that the
      // recipient's history has stored the message.
      if (this.#states.get(ownKey(id)) !== 'delivered') {
        this.#states.set(ownKey(id), state === 'read' ? 'delivered' : state)
      }
    })

    return () => {
      stopMessages()
      stopReceipts()
    }
  }

  #store(key: string, message: StoredMessage<Content>): void {
    if (!this.#storedMessages.has(key) && !this.#deletedKeys.has(key)) {
      this.#storedMessages.set(key, message)
    }
  }

  /** Resolves when the edits so far would survive a crash, or when closing has taken them over. */
  async #waitUntilSaved(): Promise<void> {
    const document = this.#document
    const { promise, resolve } = Promise.withResolvers<void>()
    const check = () => {
      if (document.saved !== 'memory' || document.signal.aborted) {
        resolve()
      }
    }

    const stop = document.on('status', check)
    document.signal.addEventListener('abort', check)
    check()
    await promise

    stop()
    document.signal.removeEventListener('abort', check)
  }
}
