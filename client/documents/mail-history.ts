// Implements `openMailHistory()`, which keeps the messages of a mail channel in one of the user's
// private documents, so that they are the same on all of the user's devices.
//
// Each device receives its own copy of a message, and stores it under the same key, so the history
// has it only once. A message's state and its deletion are kept in separate maps. Otherwise a
// device that receives the message late would overwrite them when it stores its copy.

import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import {
  type CallOptions,
  type Channel,
  type ChannelOptions,
  type FeatureHost,
  type Handle,
  Listeners,
  type On,
  type To,
} from '../core/index.ts'
import { getExtensions, parseRecipient, sendToEach, watchSends } from '../core/internals.ts'
import type { SharedDocument } from './api.ts'

/** The options of `openMailHistory()`. */
export interface MailHistoryOptions<Content>
  extends CallOptions,
    Pick<ChannelOptions<Content>, 'schema'> {}

/** A message that the user has sent or received. */
export interface HistoryMessage<Content = unknown> {
  /** Unique within the history, and suitable as a React key. */
  readonly id: string
  /** The other user in the conversation. It is undefined for a guest. */
  readonly userId: string | undefined
  /** True if this user has sent the message, from any device. */
  readonly isOwn: boolean
  /** Any value that a channel can carry, including a `Date`, a `Map` or bytes. */
  readonly content: Content
  /** By the sender's clock, which may be wrong. */
  readonly sentAt: Date
  /**
   * A received message is `unread` or `read`. One of your own is `pending` while only the device
   * that wrote it has it, `sent` once it is safe in the recipient's mailbox at the edge, and
   * `delivered` once a device of the recipient has it.
   */
  readonly state: 'unread' | 'read' | 'pending' | 'sent' | 'delivered' | 'failed' | 'expired'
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
   * Sends a message on the channel, which lists it at once. Unlike `channel.send()`, it does not
   * reject with `timeout` while the message waits in the outbox. Its `state` tells what happens.
   *
   * With a list in `to`, each recipient's conversation gets its own message. The list may include
   * this user, who is skipped. If some recipients fail, the error's `failures` lists them, and the
   * others still get the message.
   *
   * @throws {WaypostError} the errors of `channel.send()`. The message is then listed as `failed`.
   * @example
   * const history = await openMailHistory<string>(waypost, 'dm')
   * await history.send('Lunch?', { to: { userId: 'bob' } })
   * await history.send('Lunch!', { to: [{ userId: 'bob' }, { userId: 'cy' }] })
   */
  send(
    content: Content,
    options: { readonly to: { readonly userId: string } | readonly { readonly userId: string }[] },
  ): Promise<void>
  /**
   * Marks the messages from a user as read, on all devices. Their sender is not told. On a closed
   * history the messages stay unread, so this is safe to call from an effect.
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

interface User {
  readonly userId: string
}

interface StoredMessage {
  readonly userId: string | undefined
  readonly isOwn: boolean
  /** In CBOR, as on the channel. Yjs would turn a `Date`, a `Map` or a `Set` into `{}`. */
  readonly encodedContent: Uint8Array
  readonly sentAtMs: number
}

const sentKey = (messageId: string) => `sent ${messageId}`

/**
 * If `send()` times out while its message stays in the outbox, the error has a `messageId`. The
 * message's receipt then comes later.
 */
const isStillQueued = (error: unknown) => (error as WaypostError).messageId !== undefined

/** Stores the channel's messages and receipts in the document, until that closes. */
export class DocumentHistory<Content> implements MailHistory<Content> {
  readonly #host: FeatureHost
  readonly #document: SharedDocument
  readonly #channel: Channel<Content>
  readonly #listeners = new Listeners<MailHistoryEvents>('history', ['change'])
  readonly #storedMessages
  /** The state of each message that is no longer `unread`, `pending` or `sent`. */
  readonly #states
  /** Kept apart from `#states`, so that one tab's `sent` cannot overwrite another's `delivered`. */
  readonly #mailedKeys
  readonly #deletedKeys
  /** Each message is decoded once, so its content stays the same object from list to list. */
  readonly #contents = new WeakMap<StoredMessage, Content>()
  #cachedList: readonly HistoryMessage<Content>[] | undefined

  readonly on: On<MailHistoryEvents> = (event, listener) => this.#listeners.add(event, listener)

  constructor(
    host: FeatureHost,
    document: SharedDocument,
    name: string,
    channel: Channel<Content>,
  ) {
    const { doc, signal } = document
    this.#host = host
    this.#document = document
    this.#channel = channel
    this.#storedMessages = doc.getMap<StoredMessage>('messages')
    this.#states = doc.getMap<HistoryMessage['state']>('states')
    this.#mailedKeys = doc.getMap<true>('mailed')
    this.#deletedKeys = doc.getMap<true>('deleted')
    signal.throwIfAborted()

    // A device that did not know of a deletion may have stored the message again.
    const staleKeys = [...this.#storedMessages.keys()].filter((key) => this.#deletedKeys.has(key))
    for (const key of staleKeys) {
      this.delete(key)
    }

    const reportChange = () => {
      this.#cachedList = undefined
      this.#listeners.emit('change')
    }
    doc.on('update', reportChange)
    document.on('state', reportChange)

    getExtensions(host).messageRouter?.watchSent((id) => this.#markSent(sentKey(id)), signal)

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

  get messages(): readonly HistoryMessage<Content>[] {
    this.#cachedList ??= [...this.#storedMessages]
      .filter(([id]) => !this.#deletedKeys.has(id))
      .sort(([oneId, one], [otherId, other]) => {
        return one.sentAtMs - other.sentAtMs || (oneId < otherId ? -1 : 1)
      })
      .map(([id, stored]) => {
        const { userId, isOwn, sentAtMs } = stored
        const content = this.#decodeContent(stored)
        const ownState = this.#mailedKeys.has(id) ? 'sent' : 'pending'
        const state = this.#states.get(id) ?? (isOwn ? ownState : 'unread')
        return { id, userId, isOwn, content, sentAt: new Date(sentAtMs), state }
      })

    return this.#cachedList
  }

  async send(content: Content, options: { readonly to: User | readonly User[] }): Promise<void> {
    const recipients = [options?.to].flat()
    if (recipients.some((recipient) => typeof recipient?.userId !== 'string')) {
      throw new TypeError('history.send: `to` must be { userId }, or a list of them')
    }

    this.#document.signal.throwIfAborted()

    const sendTo = (user: To) => this.#sendTo(user as User, content)
    if (Array.isArray(options.to)) {
      const isSelf = (user: To) => (user as User).userId === this.#host.waypost.userId
      await sendToEach(recipients, sendTo, isSelf)
    } else {
      await sendTo(options.to as User)
    }
  }

  async #sendTo({ userId }: User, content: Content): Promise<void> {
    try {
      await this.#channel.send(content, { to: { userId } })
    } catch (error) {
      if (!isStillQueued(error)) {
        throw error
      }
    }
  }

  markRead(userId: string | undefined): void {
    if (this.#document.signal.aborted) {
      return
    }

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
      this.#mailedKeys.delete(id)
    })
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  #listen(name: string): () => void {
    const stopMessages = this.#channel.on('message', async (content, { id, from, to, sentAt }) => {
      // Only a copy of what the user has sent from another device names a recipient.
      const isOwn = to !== undefined
      const key = isOwn ? sentKey(id) : `received ${from.userId ?? from.id} ${id}`
      const { userId } = to ?? from
      const encodedContent = encodeCbor([content], 'message')
      this.#store(key, { userId, isOwn, encodedContent, sentAtMs: sentAt.getTime() })

      // Mail is deleted once this listener has finished, so the message must be saved by then.
      await this.#waitUntilSaved()
    })

    const stopReceipts = this.#channel.on('receipt', ({ id, state }) => {
      // `delivered` is final. A `handled` receipt adds nothing, because it only means that the
      // recipient's history has stored the message.
      if (this.#states.get(sentKey(id)) !== 'delivered') {
        this.#states.set(sentKey(id), state === 'handled' ? 'delivered' : state)
      }
    })

    const stopSends = watchSends(this.#host, (channel, content, to, sending) => {
      if (channel === name) {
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
    this.#store(key, { userId, isOwn: true, encodedContent, sentAtMs: Date.now() })

    sending.catch((error) => {
      if (!isStillQueued(error)) {
        this.#states.set(key, 'failed')
      }
    })
  }

  #markSent(key: string): void {
    const isPending =
      this.#storedMessages.has(key) && !this.#states.has(key) && !this.#mailedKeys.has(key)
    if (!isPending) {
      return
    }

    // The user may now close the page or sign out, so this edit does not wait for the next batch.
    this.#mailedKeys.set(key, true)
    this.#document.sync().catch(this.#host.report.failure('saving a mail history'))
  }

  #decodeContent(message: StoredMessage): Content {
    if (!this.#contents.has(message)) {
      const [content] = decodeCbor(message.encodedContent)
      this.#contents.set(message, content as Content)
    }

    return this.#contents.get(message) as Content
  }

  #store(key: string, message: StoredMessage): void {
    if (!this.#storedMessages.has(key) && !this.#deletedKeys.has(key)) {
      this.#storedMessages.set(key, message)
    }
  }

  /**
   * Resolves when the edits so far would survive a crash, or when the document starts to close,
   * because closing saves them itself.
   */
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
