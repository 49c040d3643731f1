// The entry point of `waypost/experimental/mail-history`, which keeps the messages of a mail
// channel in one of the user's private documents. This file writes the channel's traffic into that
// document, and presents it to the application. store.ts has the document's layout.

import type {
  ChannelName,
  DeclaredMessage,
  NameArgument,
} from '../../../protocol/core/base/declarations.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import { MAIL_TTL_MAX_MS } from '../../../protocol/mail/limits.ts'
import { openPrivateDocument, type PrivateDocument } from '../../features/documents/index.ts'
import { whenLoaded, whenStored } from '../../features/documents/internals.ts'
import {
  type Channel,
  checkDuration,
  checkOptions,
  type FeatureHost,
  getClientEarly,
  getExtensions,
  getFeatureHost,
  type Handle,
  Listeners,
  MAIL_HISTORIES_FOLDER,
  mailRequiredError,
  type On,
  oncePer,
  oncePerMicrotask,
  parseRecipient,
  runSchema,
  type Schema,
  type SchemaResult,
  sendToEach,
  type To,
  type Waypost,
  watchSends,
  whenReady,
  within,
} from '../../host/index.ts'
import { findRouter } from '../../mail/index.ts'
import type {
  HistoryMessage,
  MailHistory,
  MailHistoryEvents,
  MailHistoryOptions,
  SchemaInput,
} from './api.ts'
import { HistoryStore, receivedKey, sentKey } from './store.ts'

export type {
  HistoryMessage,
  MailHistory,
  MailHistoryEvents,
  MailHistoryOptions,
  SchemaInput,
} from './api.ts'

interface User {
  readonly userId: string
}

/** The result of `channel.send()`, which has the id of the mail. */
type Sending = Promise<unknown> & { readonly id: string }

/** What the application sees. It is built when it is first read after a change. */
type Snapshot<Content> = Pick<MailHistory<Content>, 'messages' | 'invalid' | 'unread'>

interface CheckedContent {
  readonly content: unknown
  /** Undefined while an asynchronous schema is running. */
  result?: SchemaResult
}

/** One problem, as a Standard Schema reports it. */
interface Issue {
  readonly message?: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[]
}

/**
 * Opens the mail channel of this name with a history, which a private document keeps the same on
 * all of the user's devices.
 *
 * Call `openMail()` first. The history has no forward secrecy: whoever gets the user's keys can
 * read all of it. It grows until you delete messages.
 *
 * @example
 * const history = await openMailHistory<string>(waypost, 'dm')
 * history.on('change', () => console.log(history.messages))
 * await history.send('Lunch?', { to: { userId: 'bob' } })
 */
export async function openMailHistory<
  Content = unknown,
  Name extends ChannelName = never,
  Validator = unknown,
>(
  waypost: Waypost,
  name: NameArgument<Name>,
  options: MailHistoryOptions<DeclaredMessage<Name, Content>, Validator> = {},
): Promise<
  MailHistory<
    DeclaredMessage<Name, Content>,
    SchemaInput<Validator, DeclaredMessage<Name, Content>>
  >
> {
  checkOptions('openMailHistory', options, ['schema', 'timeoutMs', 'signal'])
  if (!getClientEarly(waypost, 'openMailHistory').enabledFeatures.has('mail')) {
    throw mailRequiredError('openMailHistory')
  }

  const { schema, timeoutMs = Infinity, signal } = options
  const document = openPrivateDocument(waypost, `waypost/mail-history/${name}`, { listed: false })

  try {
    // We do not wait for `document.ready`, so that a new history also opens offline.
    const limits = { timeoutMs, signal, closed: document.signal }
    await Promise.all([
      within('openMailHistory', limits, () => whenLoaded(document)),
      whenReady(waypost, 'openMailHistory', options),
    ])
    document.signal.throwIfAborted()

    // With this mark, `signOut()` describes unsent edits as conversations, and not as a document.
    const host = getFeatureHost(waypost, 'mail-history')
    host.storage
      .commit(new Map([[MAIL_HISTORIES_FOLDER + document.id, Uint8Array.of(1)]]))
      .catch(host.report.failure('marking its document'))

    return new History<DeclaredMessage<Name, Content>>(host, document, name, schema)
  } catch (error) {
    await document.close()
    throw error
  }
}

class History<Content> implements MailHistory<Content> {
  readonly #host: FeatureHost
  readonly #document: PrivateDocument
  readonly #channel: Channel
  readonly #schema: Schema<unknown> | undefined
  readonly #store: HistoryStore
  readonly #listeners = new Listeners<MailHistoryEvents>('history', ['change'])
  /** Each message is decoded and validated once, so its content stays the same object. */
  readonly #checked = new WeakMap<Uint8Array, CheckedContent>()
  #snapshot: Snapshot<Content> | undefined

  readonly on: On<MailHistoryEvents> = (event, listener, options) =>
    this.#listeners.add(event, listener, options)

  constructor(
    host: FeatureHost,
    document: PrivateDocument,
    name: string,
    schema: Schema<unknown> | undefined,
  ) {
    const { doc, signal } = document
    this.#host = host
    this.#document = document
    this.#channel = host.waypost.channel<unknown>(name, schema && { schema })
    this.#schema = schema
    this.#store = new HistoryStore(doc)

    doc.on('update', this.#reportChange)
    document.on('state', this.#reportChange)
    signal.addEventListener('abort', () => doc.off('update', this.#reportChange))

    this.#recordChannel(name)
  }

  // ---- the application's calls ------------------------------------------------------------------

  get state(): Handle['state'] {
    return this.#document.state
  }

  get error(): WaypostError | undefined {
    const { error } = this.#document
    return error?.code === 'read-only' ? toMissingRightError(error) : error
  }

  get messages(): readonly HistoryMessage<Content>[] {
    return this.#getSnapshot().messages
  }

  get invalid(): readonly HistoryMessage[] {
    return this.#getSnapshot().invalid
  }

  get unread(): MailHistory['unread'] {
    return this.#getSnapshot().unread
  }

  conversation(userId: string | undefined): HistoryMessage<Content>[] {
    return this.messages.filter((message) => message.userId === userId)
  }

  async send(content: unknown, options: Parameters<MailHistory['send']>[1]): Promise<void> {
    const recipients = [options?.to].flat()
    if (recipients.some((recipient) => typeof recipient?.userId !== 'string')) {
      throw new TypeError('history.send: `to` must be { userId }, or a list of them')
    }

    // The channel checks these too, but only when the message has been listed.
    const { to, ttlMs } = options
    checkDuration('history.send: ttlMs', ttlMs, MAIL_TTL_MAX_MS)
    this.#document.signal.throwIfAborted()

    const others = recipients.filter(({ userId }) => userId !== this.#host.waypost.userId)
    if (others.length === 0 && recipients.length > 0) {
      throw new WaypostError('not-allowed', 'history.send: a user cannot write to themselves', {
        hint: "Name another user in `to`. Keep a user's own notes in a document.",
      })
    }

    // An invalid message would be sent, but never be listed. We wait for the schema only if we
    // must, so that the message is listed by the time that this call returns.
    const result = runSchema(this.#schema, content)
    throwIfInvalid(result instanceof Promise ? await result : result)
    this.#document.signal.throwIfAborted()

    // The message gets into the history through `#recordSend`, which sees every `send()`.
    const sendTo = (user: To) =>
      this.#channel
        .send(content, { to: { userId: (user as User).userId }, ...(ttlMs && { ttlMs }) })
        .catch(ignoreIfSentLater)
        .catch(ignoreIfDeleted)

    // For a list, this rejects with one error that names the recipients who failed.
    await (Array.isArray(to) ? sendToEach(others, sendTo) : sendTo(to as User))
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

    const mailId = this.#store.findPendingMailId(id)
    if (mailId !== undefined) {
      findRouter(this.#host)?.cancel(mailId)
    }

    this.#store.delete(id)
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  // ---- recording --------------------------------------------------------------------------------

  /** Records what happens on the channel, until the document closes. */
  #recordChannel(name: string): void {
    const host = this.#host
    const document = this.#document
    const store = this.#store

    findRouter(host)?.watchSent((mailId) => {
      // The user may now close the page or sign out, so we upload this without the usual delay.
      if (store.markSent(mailId)) {
        document.sync().catch(host.report.failure('saving a sent message'))
      }
    }, document.signal)

    // We store the message as it was sent, because the schema is applied when it is listed.
    const stopMessages = this.#channel.on('message', async (_, { raw, id, from, to, sentAt }) => {
      // Only a copy of what the user has sent from another device names a recipient.
      const isOwn = to !== undefined
      store.add(isOwn ? sentKey(id) : receivedKey(from.userId ?? from.id, id), {
        userId: (to ?? from).userId,
        isOwn,
        encodedContent: encodeContent(raw),
        sentAtMs: sentAt.getTime(),
      })

      // Mail is deleted once this listener has finished, so the message must be saved by then.
      await whenStored(document)
    })

    // A `handled` receipt only means that the recipient's history has stored the message.
    const stopReceipts = this.#channel.on('receipt', ({ id, state, error }) =>
      store.recordOutcome(id, state === 'handled' ? 'delivered' : state, error),
    )

    const stopSends = watchSends(host, (channelName, content, to, sending) => {
      if (channelName === name) {
        this.#recordSend(content, to, sending)
      }
    })

    document.signal.addEventListener('abort', () => {
      stopSends()
      stopMessages()
      stopReceipts()
    })
  }

  #recordSend(content: unknown, to: To | undefined, sending: Sending): void {
    // Invalid arguments leave nothing to list. `sending` reports them to the caller.
    const recipient = to && unlessThrown(() => parseRecipient(to))
    const encodedContent = unlessThrown(() => encodeContent(content))
    if (!recipient || encodedContent === undefined) {
      return
    }

    // If the message is addressed to a peer id, we look up the user to whom that belongs.
    const userId = recipient.userId ?? getExtensions(this.#host).userOfKey?.(recipient.id as string)
    const message = { userId, isOwn: true, encodedContent, sentAtMs: Date.now() }
    this.#store.add(sentKey(sending.id), message)

    sending.catch(ignoreIfSentLater).catch((error: WaypostError) => {
      const failure = { code: error.code ?? 'internal', message: error.message }
      this.#store.recordOutcome(sending.id, 'failed', failure)
    })
  }

  // ---- listing ----------------------------------------------------------------------------------

  readonly #reportChange = (): void => {
    this.#snapshot = undefined
    this.#listeners.emit('change')
  }

  readonly #reportLateResults = oncePerMicrotask(this.#reportChange)

  /** A message is in neither list while an asynchronous schema is running. */
  #getSnapshot(): Snapshot<Content> {
    if (this.#snapshot !== undefined) {
      return this.#snapshot
    }

    const messages: HistoryMessage<Content>[] = []
    const invalid: HistoryMessage[] = []

    for (const { encodedContent, sentAtMs, ...details } of this.#store.list()) {
      const { content, result } = this.#checked.get(encodedContent) ?? this.#check(encodedContent)
      const message = { ...details, content, sentAt: new Date(sentAtMs) }

      if (result?.issues !== undefined) {
        invalid.push(message)
      } else if (result !== undefined) {
        messages.push({ ...message, content: result.value as Content })
      }
    }

    const unread = new Map<string | undefined, number>()
    for (const { userId } of messages.filter(({ state }) => state === 'unread')) {
      unread.set(userId, (unread.get(userId) ?? 0) + 1)
    }

    this.#snapshot = { messages, invalid, unread }
    return this.#snapshot
  }

  /**
   * The channel validates only what arrives, but a stored message may be older than the schema, or
   * come from a device that has none.
   */
  #check(encodedContent: Uint8Array): CheckedContent {
    const [content] = decodeCbor(encodedContent)
    const checked: CheckedContent = { content }
    this.#checked.set(encodedContent, checked)

    const result = runSchema(this.#schema, content)
    if (result instanceof Promise) {
      void result.then((lateResult) => {
        checked.result = lateResult
        this.#reportLateResults()
      })
    } else {
      checked.result = result
    }

    return checked
  }
}

function encodeContent(content: unknown): Uint8Array {
  return encodeCbor([content], 'message') // The codec takes a sequence of values.
}

/**
 * `channel.send()` can time out although the mail feature has stored the message, and will send it
 * later. Only such an error has a `messageId`.
 */
function ignoreIfSentLater(error: WaypostError): void {
  if (error.messageId === undefined) {
    throw error
  }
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

/** Names the first issue, as in "tags.0: expected a string". A schema may have thrown any value. */
function throwIfInvalid({ issues }: SchemaResult): void {
  if (issues === undefined) {
    return
  }

  const issue = (issues as readonly Issue[] | null)?.[0]
  const message = issue?.message ?? 'invalid value'
  const path = Array.isArray(issue?.path) ? issue.path : []
  const field = Array.from(path, (segment) => String(segment?.key ?? segment)).join('.')
  const description = field === '' ? message : `${field}: ${message}`

  throw new TypeError(`history.send: the content does not match the schema (${description})`, {
    cause: issues,
  })
}
