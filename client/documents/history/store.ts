// The layout of a mail history in its document.
//
// Each device receives its own copy of a message, and stores it under the same *key*, so the
// history has it only once. Everything that changes later is kept in separate maps. Otherwise a
// device that receives the message late would overwrite those changes when it stores its copy.

import type { Doc } from 'yjs'
import { decodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Attachment } from '../../attachments/index.ts'
import type { SharedDocument } from '../api.ts'
import type { HistoryMessage } from './api.ts'
import { findFiles, isReference } from './content-files.ts'

type State = HistoryMessage['state']

const SENT_PREFIX = 'sent '

export interface StoredMessage {
  readonly userId: string | undefined
  readonly isOwn: boolean
  /** In CBOR, as on the channel. Yjs would turn a `Date`, a `Map` or a `Set` into `{}`. */
  readonly encodedContent: Uint8Array
  readonly sentAtMs: number
}

interface DecodedContent {
  readonly content: unknown
  /** The references in the content. */
  readonly files: readonly Attachment[]
}

export interface ListedMessage extends StoredMessage, DecodedContent {
  readonly key: string
  readonly state: State
  readonly error: HistoryMessage['error']
}

/** The key of one of the user's own messages, given the id of the mail that carries it. */
export const sentKey = (mailId: string) => SENT_PREFIX + mailId

export class HistoryStore {
  readonly #doc: Doc
  readonly #messages
  /** The state of each message that is no longer `unread`, `pending` or `sent`. */
  readonly #states
  /** Kept apart from `#states`, so that one tab's `sent` cannot overwrite another's `delivered`. */
  readonly #mailedKeys
  readonly #errors
  readonly #deletedKeys
  /**
   * A message that waits for its files gets its key before it has a mail id. This maps that key to
   * the `sentKey` of its mail, under which the mail's progress is recorded.
   */
  readonly #mailKeys
  /** Each message is decoded once, so its content stays the same object from list to list. */
  readonly #decoded = new WeakMap<StoredMessage, DecodedContent>()

  constructor(doc: Doc) {
    this.#doc = doc
    this.#messages = doc.getMap<StoredMessage>('messages')
    this.#states = doc.getMap<State>('states')
    this.#mailedKeys = doc.getMap<true>('mailed')
    this.#errors = doc.getMap<HistoryMessage['error']>('errors')
    this.#deletedKeys = doc.getMap<true>('deleted')
    this.#mailKeys = doc.getMap<string>('mailKeys')

    // A device that did not know of a deletion may have stored the message again.
    const staleKeys = [...this.#messages.keys()].filter((key) => this.isDeleted(key))
    for (const key of staleKeys) {
      this.delete(key)
    }
  }

  /** Returns the messages in no particular order. */
  list(): ListedMessage[] {
    return [...this.#messages]
      .filter(([key]) => !this.isDeleted(key))
      .map(([key, message]) => ({
        ...message,
        ...this.#decode(message),
        key,
        state: message.isOwn ? this.#getOwnState(key) : (this.#states.get(key) ?? 'unread'),
        error: this.#errors.get(key),
      }))
  }

  isDeleted(key: string): boolean {
    return this.#deletedKeys.has(key)
  }

  isPending(key: string): boolean {
    return this.#messages.has(key) && this.#getOwnState(key) === 'pending'
  }

  /** Returns undefined for a received message, and for one that still waits for its files. */
  getMailId(key: string): string | undefined {
    const mailKey = this.#mailKeys.get(key) ?? key
    return mailKey.startsWith(SENT_PREFIX) ? mailKey.slice(SENT_PREFIX.length) : undefined
  }

  /** Does nothing if the history has, or once had, a message with this key. */
  add(key: string, message: StoredMessage): void {
    if (!this.#messages.has(key) && !this.isDeleted(key)) {
      this.#messages.set(key, message)
    }
  }

  setMailId(key: string, mailId: string): void {
    this.#mailKeys.set(key, sentKey(mailId))
  }

  /** Records that a mail is at the edge. Returns false if no pending message was waiting for it. */
  markSent(mailId: string): boolean {
    const mailKey = sentKey(mailId)
    const isListed = this.#messages.has(mailKey) || [...this.#mailKeys.values()].includes(mailKey)
    if (!isListed || this.#getOwnState(mailKey) !== 'pending') {
      return false
    }

    this.#mailedKeys.set(mailKey, true)
    return true
  }

  /** Records a receipt. `delivered` is final. */
  setOutcome(mailId: string, state: 'delivered' | 'failed' | 'expired'): void {
    if (this.#states.get(sentKey(mailId)) !== 'delivered') {
      this.#states.set(sentKey(mailId), state)
    }
  }

  markFailed(key: string, { code = 'internal', message }: WaypostError): void {
    if (this.isDeleted(key)) {
      return
    }

    this.#doc.transact(() => {
      this.#states.set(key, 'failed')
      this.#errors.set(key, { code, message })
    })
  }

  markRead(keys: readonly string[]): void {
    this.#doc.transact(() => {
      for (const key of keys) {
        this.#states.set(key, 'read')
      }
    })
  }

  delete(key: string): void {
    const mailKey = this.#mailKeys.get(key) ?? key

    this.#doc.transact(() => {
      this.#deletedKeys.set(key, true)
      this.#messages.delete(key)
      this.#states.delete(key)
      this.#errors.delete(key)

      this.#mailKeys.delete(key)
      this.#states.delete(mailKey)
      this.#mailedKeys.delete(mailKey)
    })
  }

  #getOwnState(key: string): State {
    const mailKey = this.#mailKeys.get(key) ?? key
    const outcome = this.#states.get(key) ?? this.#states.get(mailKey)

    return outcome ?? (this.#mailedKeys.has(mailKey) ? 'sent' : 'pending')
  }

  #decode(message: StoredMessage): DecodedContent {
    let decoded = this.#decoded.get(message)
    if (decoded === undefined) {
      const [content] = decodeCbor(message.encodedContent)
      decoded = { content, files: findFiles(content, isReference) }
      this.#decoded.set(message, decoded)
    }

    return decoded
  }
}

/**
 * Resolves when the edits so far would survive a crash, or when the document starts to close,
 * because closing saves them itself.
 */
export async function waitUntilSaved(document: SharedDocument): Promise<void> {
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
