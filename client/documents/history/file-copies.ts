// Makes each file last as long as its message. Mail carries a reference to an attachment that
// expires, so both sides attach a *copy* of the file to their own history's document, and detach it
// when the last message with that file is deleted.
//
// All devices of a user do this without coordination. Attaching the same file twice yields the same
// copy, so they cannot leave duplicates behind.

import type * as Y from 'yjs'
import { uploadCost } from '../../../protocol/attachments/budget.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import type { Attachment } from '../../attachments/index.ts'
import { type FeatureHost, nowMs } from '../../core/index.ts'
import type { SharedDocument } from '../api.ts'
import { isInterruption, runOnEveryChange } from './background-task.ts'
import { fileKey } from './content-files.ts'
import { type MessageFile, type PlannedFile, planCopies } from './copy-limits.ts'
import type { HistoryStore } from './store.ts'

/** How long we leave a file alone that the edge has refused, for example because of a quota. */
const REFUSAL_PAUSE_MS = HOUR_MS

/**
 * `fileKey` identifies a file's content, and `document` and `id` say where the edge stores it. We
 * pause by both, so that a forged reference to the same content cannot hold up the genuine one.
 */
const pauseKeyOf = (file: Attachment) => `${file.document} ${file.id} ${fileKey(file)}`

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

    // `#update` runs now, after each edit of the history, and after a failure.
    runOnEveryChange(host, document, 'keeping files', () => this.#update())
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

    const hasCopy = (file: Attachment) => this.#copies.has(fileKey(file))
    const plan = planCopies(this.#store.list(), { historyId: this.#document.id, hasCopy })

    for (const own of plan.own) {
      await this.#attempt(own.file, () => this.#copy(own, () => this.#document.attach(own.file)))
    }

    for (const received of plan.received) {
      await this.#attempt(received.file, () => this.#copyReceived(received))
    }
  }

  /**
   * Once a file does not fit the budget, we skip for a while its sender's files that are no
   * smaller, which saves a request for each. A damaged file has cost a download, so we then skip
   * all files of its sender, who could otherwise forge any number of references. The history
   * records the damaged one, because a retry would renew that pause before older files had a turn.
   */
  async #copyReceived(received: PlannedFile): Promise<void> {
    const { file, messageKey, userId } = received
    const pause = this.#senderPauses.get(userId)
    const isPaused =
      pause !== undefined && file.size >= pause.fileBytesMin && nowMs() < pause.untilMs
    if (isPaused) {
      return
    }

    try {
      await this.#copy(received, () => this.#attachReceived(file, this.#getSenderBytes(userId)))
    } catch (error) {
      const { code } = error as WaypostError
      const untilMs = nowMs() + REFUSAL_PAUSE_MS

      if (code === 'damaged') {
        this.#store.markDamaged(messageKey, file)
        this.#senderPauses.set(userId, { fileBytesMin: 0, untilMs })
      } else if (code === 'quota' && !isInterruption(error)) {
        this.#senderPauses.set(userId, { fileBytesMin: file.size, untilMs })
      }

      throw error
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

  /** Runs one step. If the edge refuses it, that must not hold up the other files. */
  async #attempt(file: Attachment, step: () => Promise<void>): Promise<void> {
    const pauseKey = pauseKeyOf(file)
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
