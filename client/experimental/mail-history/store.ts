// The layout of a mail history in its Y.Doc.
//
// Each of the user's devices receives its own copy of a message, and stores it under the same key,
// so the history has it only once. Everything that changes later is kept in separate maps.
// Otherwise a device that receives the message late would overwrite those changes.

import type { SharedDocument } from '../../features/documents/index.ts'
import type { HistoryMessage } from './api.ts'

type State = HistoryMessage['state']

const SENT_PREFIX = 'sent '

export const sentKey = (mailId: string) => SENT_PREFIX + mailId
export const receivedKey = (sender: string, mailId: string) => `received ${sender} ${mailId}`

export interface StoredMessage {
  /** The other user: the recipient of an own message, and otherwise the sender. */
  readonly userId: string | undefined
  readonly isOwn: boolean
  /** In CBOR, because Yjs would turn a `Date`, a `Map` or a `Set` into `{}`. */
  readonly encodedContent: Uint8Array
  readonly sentAtMs: number
}

interface ListedMessage extends StoredMessage, Pick<HistoryMessage, 'id' | 'state' | 'error'> {}

export class HistoryStore {
  readonly #doc: SharedDocument['doc']
  readonly #messages
  /** `read` for a received message, and `delivered`, `failed` or `expired` for an own one. */
  readonly #states
  /**
   * The own messages that the edge has stored. This is not part of `#states`, where one tab's
   * `sent` could overwrite another's `delivered`.
   */
  readonly #storedAtEdge
  readonly #errors
  readonly #deletedKeys

  constructor(doc: SharedDocument['doc']) {
    this.#doc = doc
    this.#messages = doc.getMap<StoredMessage>('messages')
    this.#states = doc.getMap<State>('states')
    this.#storedAtEdge = doc.getMap<true>('mailed')
    this.#errors = doc.getMap<HistoryMessage['error']>('errors')
    this.#deletedKeys = doc.getMap<true>('deleted')

    // A device that did not know of a deletion may have stored the message again.
    const staleKeys = [...this.#messages.keys()].filter((key) => this.#deletedKeys.has(key))
    for (const key of staleKeys) {
      this.delete(key)
    }
  }

  /** Returns the messages, oldest first. Their keys break ties, so all devices list one order. */
  list(): ListedMessage[] {
    return [...this.#messages]
      .filter(([key]) => !this.#deletedKeys.has(key))
      .map(([key, message]) => ({
        ...message,
        id: key,
        state: this.#getState(key, message),
        error: this.#errors.get(key),
      }))
      .sort((one, other) => one.sentAtMs - other.sentAtMs || (one.id < other.id ? -1 : 1))
  }

  /** Returns the id of the message's mail, unless that has left the device which wrote it. */
  findPendingMailId(key: string): string | undefined {
    const message = this.#messages.get(key)
    const isPending = message !== undefined && this.#getState(key, message) === 'pending'
    return isPending ? key.slice(SENT_PREFIX.length) : undefined
  }

  /** Does nothing if the history has, or once had, a message with this key. */
  add(key: string, message: StoredMessage): void {
    if (!this.#messages.has(key) && !this.#deletedKeys.has(key)) {
      this.#messages.set(key, message)
    }
  }

  /** Records that a mail is at the edge. Returns false if no pending message was waiting for it. */
  markSent(mailId: string): boolean {
    const key = sentKey(mailId)
    if (this.findPendingMailId(key) === undefined) {
      return false
    }

    this.#storedAtEdge.set(key, true)
    return true
  }

  /** `delivered` is final, so any later outcome is ignored. */
  recordOutcome(
    mailId: string,
    state: 'delivered' | 'failed' | 'expired',
    error?: HistoryMessage['error'],
  ): void {
    const key = sentKey(mailId)
    if (this.#deletedKeys.has(key) || this.#states.get(key) === 'delivered') {
      return
    }

    this.#doc.transact(() => {
      this.#states.set(key, state)

      if (error !== undefined) {
        this.#errors.set(key, error)
      } else if (state === 'delivered') {
        this.#errors.delete(key)
      }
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
    this.#doc.transact(() => {
      if (!this.#deletedKeys.has(key)) {
        this.#deletedKeys.set(key, true)
      }

      this.#messages.delete(key)
      this.#states.delete(key)
      this.#errors.delete(key)
      this.#storedAtEdge.delete(key)
    })
  }

  #getState(key: string, { isOwn }: StoredMessage): State {
    const ownState = this.#storedAtEdge.has(key) ? 'sent' : 'pending'
    return this.#states.get(key) ?? (isOwn ? ownState : 'unread')
  }
}
