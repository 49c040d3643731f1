// Makes each file last as long as its message. Mail carries a reference to an attachment that
// expires, so both sides attach a *copy* of the file to their own history's document, and detach it
// when the last message with that file is deleted.
//
// All devices of a user do this without coordination. Attaching the same file twice yields the same
// copy, so they cannot leave duplicates behind.

import type * as Y from 'yjs'
import { uploadCost } from '../../../protocol/attachments/budget.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Attachment } from '../../attachments/index.ts'
import { type FeatureHost, nowMs } from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'
import { isInterruption, REFUSAL_PAUSE_MS } from '../retrying-task.ts'
import { runOnEveryChange } from './background-task.ts'
import { fileKey } from './content-files.ts'
import { type MessageFile, type PlannedFile, planCopies } from './copy-limits.ts'
import type { HistoryStore } from './store.ts'

/**
 * `fileKey` identifies a file's content, and `document` and `id` say where the edge stores it. We
 * pause by both, so that a forged reference to the same content cannot hold up the genuine one.
 */
const toPauseKey = (file: Attachment) => `${file.document} ${file.id} ${fileKey(file)}`

/**
 * Like `document.attach()`, but the edge refuses the file if the user or other senders need the
 * budget. `senderBytes` is the storage that its sender's other files take.
 */
export type AttachReceived = (file: Attachment, senderBytes: number) => Promise<Attachment>

/** Until this time, we skip a sender's files of at least this size. */
interface SenderPause {
  readonly fileBytesMin: number
  readonly untilMs: number
}

export class FileCopies {
  readonly #host: FeatureHost
  readonly #document: SharedDocument
  readonly #store: HistoryStore
  readonly #attachReceived: AttachReceived
  /** The copies that any of the user's devices has made, by `fileKey`. */
  readonly #copies: Y.Map<PlannedFile>
  /** Until when we skip each file that the edge has refused, by `toPauseKey`. */
  readonly #pausedUntilMs = new Map<string, number>()
  /** By the sender's user id. */
  readonly #senderPauses = new Map<string | undefined, SenderPause>()

  constructor(
    host: FeatureHost,
    document: SharedDocument,
    store: HistoryStore,
    attachReceived: AttachReceived,
  ) {
    this.#host = host
    this.#document = document
    this.#store = store
    this.#attachReceived = attachReceived
    this.#copies = document.doc.getMap<PlannedFile>('copies')

    // `#updateCopies` runs now, after each edit of the history, and after a failure.
    runOnEveryChange(host, document, 'keeping files', () => this.#updateCopies())
  }

  /** Returns a reference to the file's copy, or the given one while there is no copy. */
  resolve(file: Attachment): Attachment {
    const copy = this.#copies.get(fileKey(file))?.file
    return copy === undefined ? file : { ...copy, name: file.name, type: file.type }
  }

  async #updateCopies(): Promise<void> {
    for (const { file } of this.#listUnusedCopies()) {
      await this.#runUnlessPaused(file, async () => {
        await this.#document.detach(file)
        this.#copies.delete(fileKey(file))
      })
    }

    const hasCopy = (file: Attachment) => this.#copies.has(fileKey(file))
    const plan = planCopies(this.#store.list(), { historyId: this.#document.id as string, hasCopy })

    for (const own of plan.own) {
      await this.#runUnlessPaused(own.file, () =>
        this.#copy(own, () => this.#document.attach(own.file)),
      )
    }

    for (const received of plan.received) {
      await this.#runUnlessPaused(received.file, () => this.#copyReceived(received))
    }
  }

  async #copyReceived(received: PlannedFile): Promise<void> {
    if (this.#isSenderPaused(received)) {
      return
    }

    const { file, userId } = received
    try {
      await this.#copy(received, () => this.#attachReceived(file, this.#getSenderBytes(userId)))
    } catch (error) {
      this.#recordRefusal(received, error as WaypostError)
      throw error
    }
  }

  #isSenderPaused({ file, userId }: PlannedFile): boolean {
    const pause = this.#senderPauses.get(userId)
    return pause !== undefined && file.size >= pause.fileBytesMin && nowMs() < pause.untilMs
  }

  /** Pauses the sender of a received file, if more of that sender's files are likely to fail. */
  #recordRefusal({ file, messageKey, userId }: PlannedFile, error: WaypostError): void {
    const untilMs = nowMs() + REFUSAL_PAUSE_MS

    if (error.code === 'damaged') {
      // We never try this file again. Each retry would renew the pause, and the sender's older
      // files would never get their turn.
      this.#store.markDamaged(messageKey, file)

      // Finding the damage has cost a download, and a sender can forge any number of references.
      this.#senderPauses.set(userId, { fileBytesMin: 0, untilMs })
    } else if (error.code === 'quota' && !isInterruption(error)) {
      // Files that are at least as large would not fit either, so we save the requests for them.
      this.#senderPauses.set(userId, { fileBytesMin: file.size, untilMs })
    }
  }

  /** Returns the storage that the copies of this sender's files take. */
  #getSenderBytes(sender: string | undefined): number {
    return [...this.#copies.values()]
      .filter(({ userId, isOwn }) => !isOwn && userId === sender)
      .reduce((sum, { file }) => sum + uploadCost(file.size).bytes, 0)
  }

  async #copy(planned: PlannedFile, attach: () => Promise<Attachment>): Promise<void> {
    // A file that is in several messages is planned once for each of them.
    const key = fileKey(planned.file)
    if (!this.#copies.has(key)) {
      this.#copies.set(key, { ...planned, file: await attach() })
    }
  }

  /** If the edge refuses the step, this pauses its file and resolves, so that others get a turn. */
  async #runUnlessPaused(file: Attachment, step: () => Promise<void>): Promise<void> {
    const pauseKey = toPauseKey(file)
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
}
