// The layout of a mail history in its Y.Doc.
//
// Each of the user's devices receives its own copy of a message, and stores it under the same key,
// so the history has it only once. Everything that changes later is kept in separate maps.
// Otherwise a device that receives the message late would overwrite those changes.
//
// A *message* is an entry of the history, and a *mail* is what carries it to its recipient. Each
// message has one of three keys:
//
//   receivedKey  a message from someone else
//   sentKey      an own message, named after the id of its mail
//   queuedKey    an own message with files, which is listed before it has a mail
//
// What happens to a mail is always recorded under its `sentKey`, even if its message has a
// `queuedKey`.

import type * as Y from 'yjs'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Attachment } from '../../attachments/index.ts'
import type { HistoryMessage } from './api.ts'
import { findFiles, isReference } from './content-files.ts'

type State = HistoryMessage['state']

const SENT_PREFIX = 'sent '

export interface StoredMessage {
  /** The other user: the recipient of an own message, and otherwise the sender. */
  readonly userId: string | undefined
  readonly isOwn: boolean
  readonly encodedContent: Uint8Array
  readonly sentAtMs: number
}

interface DecodedContent {
  readonly content: unknown
  /** The attachments that the content refers to. */
  readonly files: readonly Attachment[]
}

export interface ListedMessage extends StoredMessage, DecodedContent {
  readonly key: string
  readonly state: State
  readonly error: HistoryMessage['error']
  /** The ids of those `files` that have not matched their references. */
  readonly damagedIds: readonly string[]
}

export const sentKey = (mailId: string) => SENT_PREFIX + mailId
export const queuedKey = (queueId: string, recipient: string) => `queued ${queueId} ${recipient}`
export const receivedKey = (sender: string, id: string) => `received ${sender} ${id}`

/** Content is stored in CBOR, because Yjs would turn a `Date`, a `Map` or a `Set` into `{}`. */
export function encodeContent(content: unknown): Uint8Array {
  return encodeCbor([content], 'message') // The codec takes a sequence of values.
}

function decodeContent(bytes: Uint8Array): DecodedContent {
  const [content] = decodeCbor(bytes)
  return { content, files: findFiles(content, isReference) }
}

export class HistoryStore {
  readonly #doc: Y.Doc
  readonly #messages: Y.Map<StoredMessage>
  /**
   * Holds two kinds of state:
   * - under a message's key, `read`, or `failed` or `expired` if we could not send it;
   * - under a `sentKey`, the mail's receipt: `delivered`, `failed` or `expired`.
   */
  readonly #states: Y.Map<State>
  /**
   * The `sentKey` of each mail that the edge has stored. This is not part of `#states`, where one
   * tab's `sent` could overwrite another's `delivered`.
   */
  readonly #storedAtEdge: Y.Map<true>
  readonly #errors: Y.Map<HistoryMessage['error']>
  readonly #damagedIds: Y.Map<readonly string[]>
  /**
   * The keys of the deleted messages. A queued message that had been mailed has its `sentKey` as
   * the value, so that we can ignore a late receipt for that mail. All others have `true`.
   */
  readonly #deletedKeys: Y.Map<true | string>
  /** Leads from a message with files to its mail, once the files have been uploaded. */
  readonly #sentKeyByQueuedKey: Y.Map<string>
  /** Each message is decoded once, so its content stays the same object from list to list. */
  readonly #decoded = new WeakMap<StoredMessage, DecodedContent>()

  constructor(doc: Y.Doc) {
    this.#doc = doc
    this.#messages = doc.getMap('messages')
    this.#states = doc.getMap('states')
    this.#storedAtEdge = doc.getMap('mailed')
    this.#errors = doc.getMap('errors')
    this.#damagedIds = doc.getMap('damaged')
    this.#deletedKeys = doc.getMap('deleted')
    this.#sentKeyByQueuedKey = doc.getMap('mailKeys')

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
        error: this.#errors.get(key) ?? this.#errors.get(this.#resolveSentKey(key)),
        damagedIds: this.#damagedIds.get(key) ?? [],
      }))
  }

  isDeleted(key: string): boolean {
    return this.#deletedKeys.has(key)
  }

  isPending(key: string): boolean {
    const isOwn = this.#messages.get(key)?.isOwn ?? false
    return isOwn && this.#getOwnState(key) === 'pending'
  }

  /** Returns undefined for a received message, and for one that still waits for its files. */
  getMailId(key: string): string | undefined {
    const keyOfMail = this.#resolveSentKey(key)
    return keyOfMail.startsWith(SENT_PREFIX) ? keyOfMail.slice(SENT_PREFIX.length) : undefined
  }

  /** Does nothing if the history has, or once had, a message with this key. */
  add(key: string, message: StoredMessage): void {
    if (!this.#messages.has(key) && !this.isDeleted(key)) {
      this.#messages.set(key, message)
    }
  }

  /** Records which mail carries a queued message. */
  setMailId(key: string, mailId: string): void {
    this.#sentKeyByQueuedKey.set(key, sentKey(mailId))
  }

  /** Records that a mail is at the edge. Returns false if no pending message was waiting for it. */
  markSent(mailId: string): boolean {
    const keyOfMail = sentKey(mailId)
    const isListed =
      this.#messages.has(keyOfMail) || [...this.#sentKeyByQueuedKey.values()].includes(keyOfMail)
    if (!isListed || this.#getMailState(keyOfMail) !== 'pending') {
      return false
    }

    this.#storedAtEdge.set(keyOfMail, true)
    return true
  }

  /** `delivered` is final, so any later receipt is ignored. */
  recordReceipt(
    mailId: string,
    state: 'delivered' | 'failed' | 'expired',
    error?: HistoryMessage['error'],
  ): void {
    const keyOfMail = sentKey(mailId)
    const isDeleted =
      this.isDeleted(keyOfMail) || [...this.#deletedKeys.values()].includes(keyOfMail)
    if (isDeleted || this.#states.get(keyOfMail) === 'delivered') {
      return
    }

    this.#doc.transact(() => {
      this.#states.set(keyOfMail, state)

      if (error !== undefined) {
        this.#errors.set(keyOfMail, error)
      } else if (state === 'delivered') {
        this.#errors.delete(keyOfMail)
      }
    })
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

  markDamaged(key: string, { id }: Attachment): void {
    if (!this.isDeleted(key)) {
      const knownIds = this.#damagedIds.get(key) ?? []
      this.#damagedIds.set(key, [...knownIds, id])
    }
  }

  /** Records that a queued message ran out of time before it could be mailed. */
  markExpired(key: string): void {
    if (!this.isDeleted(key)) {
      this.#states.set(key, 'expired')
    }
  }

  markRead(keys: readonly string[]): void {
    this.#doc.transact(() => {
      for (const key of keys) {
        this.#states.set(key, 'read')
      }
    })
  }

  delete(key: string): void {
    const keyOfMail = this.#resolveSentKey(key)

    this.#doc.transact(() => {
      if (!this.isDeleted(key)) {
        this.#deletedKeys.set(key, keyOfMail === key ? true : keyOfMail)
      }

      this.#messages.delete(key)
      this.#states.delete(key)
      this.#errors.delete(key)
      this.#damagedIds.delete(key)

      this.#sentKeyByQueuedKey.delete(key)
      this.#states.delete(keyOfMail)
      this.#errors.delete(keyOfMail)
      this.#storedAtEdge.delete(keyOfMail)
    })
  }

  /** Returns the `sentKey` of a queued message that has been mailed, and any other key as it is. */
  #resolveSentKey(key: string): string {
    return this.#sentKeyByQueuedKey.get(key) ?? key
  }

  /** A queued message can fail on this device, whatever the state of its mail. */
  #getOwnState(key: string): State {
    const messageState = this.#states.get(key)
    return messageState ?? this.#getMailState(this.#resolveSentKey(key))
  }

  #getMailState(keyOfMail: string): State {
    const receipt = this.#states.get(keyOfMail)
    if (receipt !== undefined) {
      return receipt
    }

    return this.#storedAtEdge.has(keyOfMail) ? 'sent' : 'pending'
  }

  #decode(message: StoredMessage): DecodedContent {
    const decoded = this.#decoded.get(message) ?? decodeContent(message.encodedContent)
    this.#decoded.set(message, decoded)
    return decoded
  }
}
