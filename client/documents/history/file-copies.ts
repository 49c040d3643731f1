// Makes each file last as long as its message. Mail carries a reference to an attachment that
// expires, so both sides attach a *copy* of the file to their own history's document, and detach it
// when the last message with that file is deleted.
//
// All devices of a user do this without coordination. Attaching the same file twice yields the same
// copy, so they cannot leave duplicates behind.

import { HOUR_MS, MIB } from '../../../protocol/core/base/units.ts'
import type { Attachment } from '../../attachments/index.ts'
import { type FeatureHost, nowMs } from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'
import { isInterruption, runInBackground } from './background-task.ts'
import { fileKey } from './content-files.ts'
import type { HistoryStore } from './store.ts'

/**
 * Copies count against the user's own budget at the edge. This is how much of it all *strangers*,
 * the senders to whom the history has no message, can take together.
 */
const STRANGERS_BYTES_MAX = 20 * MIB
/** The edge also limits the number of uploads, so a small file counts as this much. */
const FILE_BYTES_MIN = MIB
/** How long we leave a file alone that the edge has refused, for example because of a quota. */
const REFUSAL_PAUSE_MS = HOUR_MS

/** A file, and one of the messages that contain it. */
interface MessageFile {
  readonly file: Attachment
  readonly messageKey: string
}

const countedBytes = ({ file }: MessageFile) => Math.max(file.size, FILE_BYTES_MIN)

export class FileCopies {
  readonly #host: FeatureHost
  readonly #document: SharedDocument
  readonly #store: HistoryStore
  /** Keyed by `fileKey`. */
  readonly #copies
  /** Keyed by the address too, so that a forged reference cannot hold up the genuine one. */
  readonly #pausedUntilMs = new Map<string, number>()

  constructor(host: FeatureHost, document: SharedDocument, store: HistoryStore) {
    this.#host = host
    this.#document = document
    this.#store = store
    this.#copies = document.doc.getMap<MessageFile>('copies')

    runInBackground(host, document, 'keeping files', () => this.#update())
  }

  /** Returns a reference to the file's copy, or the given one while there is no copy. */
  resolve(file: Attachment): Attachment {
    const copy = this.#copies.get(fileKey(file))?.file
    return copy === undefined ? file : { ...copy, name: file.name, type: file.type }
  }

  async #update(): Promise<void> {
    for (const { file } of this.#listUnusedCopies()) {
      await this.#attempt(file, async () => {
        await this.#document.detach(file)
        this.#copies.delete(fileKey(file))
      })
    }

    for (const { file, messageKey } of this.#listFilesToKeep()) {
      if (!this.#copies.has(fileKey(file))) {
        await this.#attempt(file, async () => {
          const copy = await this.#document.attach(file)
          this.#copies.set(fileKey(file), { file: copy, messageKey })
        })
      }
    }
  }

  /** Runs one step. If the edge refuses it, that must not hold up the other files. */
  async #attempt(file: Attachment, step: () => Promise<void>): Promise<void> {
    const pauseKey = `${file.document} ${file.id} ${fileKey(file)}`
    if (nowMs() < (this.#pausedUntilMs.get(pauseKey) ?? 0)) {
      return
    }

    try {
      await step()
    } catch (error) {
      if (isInterruption(error) || this.#document.signal.aborted) {
        throw error
      }

      this.#pausedUntilMs.set(pauseKey, nowMs() + REFUSAL_PAUSE_MS)
      this.#host.report.failure('keeping files')(error)
    }
  }

  /**
   * A copy can reach this device before its message does, so we release it only when we know that
   * this message has been deleted.
   */
  #listUnusedCopies(): MessageFile[] {
    const usedKeys = new Set(this.#store.list().flatMap(({ files }) => files.map(fileKey)))

    return [...this.#copies.values()].filter(
      ({ file, messageKey }) => this.#store.isDeleted(messageKey) && !usedKeys.has(fileKey(file)),
    )
  }

  #listFilesToKeep(): MessageFile[] {
    const messages = this.#store.list()
    const contacts = new Set(messages.filter(({ isOwn }) => isOwn).map(({ userId }) => userId))

    const ofContacts: MessageFile[] = []
    const ofStrangers: MessageFile[] = []
    for (const { key, userId, state, files } of messages) {
      // The files of our own message may not be at the edge until it has been sent.
      if (state === 'pending' || state === 'failed') {
        continue
      }

      const group = userId !== undefined && contacts.has(userId) ? ofContacts : ofStrangers
      for (const file of files.filter((each) => this.#needsCopy(each))) {
        group.push({ file, messageKey: key })
      }
    }

    return [...ofContacts, ...this.#limitStrangers(ofStrangers)]
  }

  /** The attachments of a room do not expire, and the room decides who may download them. */
  #needsCopy({ document, room }: Attachment): boolean {
    return document !== this.#document.id && room === undefined
  }

  /** Returns the files that fit beside the copies that strangers have caused so far. */
  #limitStrangers(files: readonly MessageFile[]): MessageFile[] {
    const hasCopy = ({ file }: MessageFile) => this.#copies.has(fileKey(file))
    let usedBytes = files.filter(hasCopy).reduce((sum, each) => sum + countedBytes(each), 0)

    const fitting: MessageFile[] = []
    for (const candidate of files.filter((each) => !hasCopy(each))) {
      if (usedBytes + countedBytes(candidate) <= STRANGERS_BYTES_MAX) {
        usedBytes += countedBytes(candidate)
        fitting.push(candidate)
      }
    }

    return fitting
  }
}
