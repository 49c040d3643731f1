// Sends the messages that contain files. Such a message waits in this device's upload queue, and is
// listed as `pending`. Once its files have been uploaded, it is mailed with their references in
// their place.
//
// It leaves the upload queue only when the mail feature has taken it over, so a crash at any step
// only repeats that step. It is mailed with a *stamp*, an id by which the recipient recognises a
// repetition.

import { DOWNLOAD_BYTES_DEFAULT } from '../../../protocol/attachments/limits.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { FileSealer, type QueueEntry, UploadQueue } from '../../attachments/index.ts'
import {
  type Channel,
  type FeatureHost,
  QUEUED_UPLOADS_FOLDER,
  wallClockMs,
} from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'
import { isInterruption, QUIET_FAILURES_MAX } from '../retrying-task.ts'
import type { OpenedDocument } from '../sync-engine.ts'
import { runOnEveryChange } from './background-task.ts'
import { findFiles, isBlob, replaceFiles } from './content-files.ts'
import { ignoreIfSentLater, mailToUser } from './mailing.ts'
import { stampContent } from './stamps.ts'
import { encodeContent, type HistoryStore, queuedKey } from './store.ts'
import { waitUntilSaved } from './wait-until-saved.ts'

/** What the upload queue stores for us beside a message's files, as the `note` of its entry. */
interface MessageNote {
  /** The message's content, with references in place of the files. */
  readonly content: unknown
  readonly userIds: readonly string[]
  readonly writtenAtMs: number
  /** Counted from `writtenAtMs`. */
  readonly ttlMs: number | undefined
}

interface AddOptions {
  readonly ttlMs: number | undefined
  /** Is called with the content as it will be mailed. If it rejects, nothing is stored. */
  check(withReferences: unknown): Promise<void>
}

type QueuedMessage = QueueEntry<MessageNote>

interface Stall {
  readonly message: QueuedMessage
  readonly failureCount: number
  readonly error: WaypostError
}

/** Progress is reported in this many steps, because each report rebuilds the list of messages. */
const PROGRESS_STEPS = 20

/** Each recipient's conversation lists the message under a key of its own. */
const messageKey = ({ id }: QueuedMessage, userId: string) => queuedKey(id, userId)

export class FileOutbox {
  readonly #host: FeatureHost
  readonly #opened: OpenedDocument
  readonly #document: SharedDocument
  readonly #store: HistoryStore
  readonly #channel: Channel
  readonly #queue: UploadQueue<MessageNote>
  readonly #onProgress: () => void
  /** This tab's latest upload. */
  #upload: { readonly keys: readonly string[]; readonly progress: number } | undefined
  /** The message whose upload has been interrupted, and how often since its last progress. */
  #stall: Stall | undefined

  constructor(
    host: FeatureHost,
    opened: OpenedDocument,
    store: HistoryStore,
    channel: Channel,
    onProgress: () => void,
  ) {
    const document = opened.handle
    this.#host = host
    this.#opened = opened
    this.#onProgress = onProgress
    this.#document = document
    this.#store = store
    this.#channel = channel
    this.#queue = new UploadQueue(host.waypost, `${QUEUED_UPLOADS_FOLDER}${document.id}/`)

    // `#sendAll` runs now, after each edit of the history, and after a failure.
    runOnEveryChange(host, document, 'sending files', (signal) => this.#sendAll(signal))
  }

  /** Resolves when the message and its files are stored on this device. */
  async add(
    content: unknown,
    userIds: readonly string[],
    { ttlMs, check }: AddOptions,
  ): Promise<void> {
    const writtenAtMs = wallClockMs()
    const files = findFiles(content, isBlob)

    // The recipient downloads each file whole, and by default refuses a larger one.
    if (files.some(({ size }) => size > DOWNLOAD_BYTES_DEFAULT)) {
      throw new WaypostError('too-large', `a file is larger than ${DOWNLOAD_BYTES_DEFAULT} bytes`, {
        hint: 'Send it to a peer who is online with `sendFile`.',
      })
    }

    const sealers = [...new Set(files)].map((file) => new FileSealer(this.#host.suite, file))
    const message = await this.#queue.add(sealers, async (references) => {
      const withReferences = replaceFiles(content, isBlob, (file) => references.get(file))
      await check(withReferences)

      return { content: withReferences, userIds, writtenAtMs, ttlMs }
    })

    // This is an edit of the history, so it also triggers `#sendAll`.
    this.#addToHistory(message)
  }

  /** Returns undefined unless this tab is uploading the files of the message with this key. */
  getProgress(key: string): number | undefined {
    return this.#upload?.keys.includes(key) ? this.#upload.progress : undefined
  }

  /** Returns why this tab keeps failing to upload the files of the message with this key. */
  getError(key: string): WaypostError | undefined {
    if (this.#stall === undefined || this.#stall.failureCount <= QUIET_FAILURES_MAX) {
      return undefined
    }

    const { message, error } = this.#stall
    const isAffected = message.note.userIds.some((userId) => messageKey(message, userId) === key)
    return isAffected ? error : undefined
  }

  #recordInterruption(message: QueuedMessage, error: WaypostError): void {
    const earlierCount = this.#stall?.message.id === message.id ? this.#stall.failureCount : 0
    this.#stall = { message, failureCount: earlierCount + 1, error }
    this.#onProgress()
  }

  #setProgress(message: QueuedMessage, fraction: number): void {
    if (fraction > 0 && this.#stall !== undefined) {
      this.#stall = undefined
      this.#onProgress()
    }

    const keys = message.note.userIds.map((userId) => messageKey(message, userId))
    const progress = Math.floor(fraction * PROGRESS_STEPS) / PROGRESS_STEPS

    const hasChanged = keys.some((key) => this.getProgress(key) !== progress)
    if (hasChanged) {
      this.#upload = { keys, progress }
      this.#onProgress()
    }
  }

  #addToHistory(message: QueuedMessage): void {
    const { content, userIds, writtenAtMs } = message.note
    const encodedContent = encodeContent(content)
    this.#document.signal.throwIfAborted()

    for (const userId of userIds) {
      const stored = { userId, isOwn: true, encodedContent, sentAtMs: writtenAtMs }
      this.#store.add(messageKey(message, userId), stored)
    }
  }

  async #sendAll(signal: AbortSignal): Promise<void> {
    const messages = await this.#queue.list()
    messages.sort((one, other) => one.note.writtenAtMs - other.note.writtenAtMs)

    // A page may have crashed before it saved these in the document. Adding a message that is
    // already there is no edit, so it does not trigger `#sendAll` again.
    for (const message of messages) {
      this.#addToHistory(message)
    }

    for (const message of messages) {
      await this.#send(message, signal)
      await waitUntilSaved(this.#opened)
      await this.#queue.remove(message)
    }
  }

  /**
   * Resolves when the message has been mailed, has failed or is deleted, for each recipient.
   * Rejects during an outage, or once `signal` has aborted, which leaves the message in the queue.
   */
  async #send(message: QueuedMessage, signal: AbortSignal): Promise<void> {
    const getWaitingUsers = () =>
      message.note.userIds.filter((userId) => this.#store.isPending(messageKey(message, userId)))

    if (getWaitingUsers().length === 0) {
      return
    }

    const wasConnected = this.#document.state === 'online'

    try {
      await this.#queue.upload(message, signal, (fraction) => this.#setProgress(message, fraction))
    } catch (error) {
      signal.throwIfAborted()

      if (isInterruption(error)) {
        if (wasConnected) {
          this.#recordInterruption(message, error as WaypostError)
        }

        throw error
      }

      this.#markFailed(message, getWaitingUsers(), error)
      return
    }

    for (const userId of getWaitingUsers()) {
      try {
        signal.throwIfAborted()
        await this.#mail(message, userId)
      } catch (error) {
        if (isInterruption(error) || signal.aborted) {
          throw error
        }

        this.#markFailed(message, [userId], error)
      }
    }
  }

  async #mail(message: QueuedMessage, userId: string): Promise<void> {
    const { content, writtenAtMs, ttlMs } = message.note
    const stamped = stampContent(content, { id: message.id, writtenAtMs })

    const waitedMs = Math.max(0, wallClockMs() - writtenAtMs)
    const remainingMs = ttlMs === undefined ? undefined : ttlMs - waitedMs
    if (remainingMs !== undefined && remainingMs <= 0) {
      this.#store.markExpired(messageKey(message, userId))
      return
    }

    const sending = mailToUser(this.#channel, stamped, userId, remainingMs)
    this.#store.setMailId(messageKey(message, userId), sending.id)
    await sending.catch(ignoreIfSentLater)
  }

  #markFailed(message: QueuedMessage, userIds: readonly string[], error: unknown): void {
    for (const userId of userIds) {
      this.#store.markFailed(messageKey(message, userId), error as WaypostError)
    }
  }
}
