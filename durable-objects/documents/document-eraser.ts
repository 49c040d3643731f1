// The work that a document's Durable Object does when its alarm fires. A week after an admin has
// deleted the document, the deletion is *final*, and we erase its content and its attachments. A
// document that nobody has used for too long (idle-expiry.ts) is erased altogether.

import { HOUR_MS, SECOND_MS } from '../../protocol/core/base/units.ts'
import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import type { Alarm } from '../core/alarm.ts'
import type { AttachmentList } from './attachment-list.ts'
import type { IdleExpiry } from './idle-expiry.ts'
import type { LogServer } from './log-server.ts'

/** If attachments cannot be erased, we try again after this time. */
const ATTACHMENTS_RETRY_MS = HOUR_MS

interface Options {
  readonly alarm: Alarm
  readonly budget: Budget
  readonly attachments: AttachmentList
  readonly idleExpiry: IdleExpiry
  /** This is a function, because `eraseEverything` replaces the server. */
  server(): LogServer
  eraseEverything(): Promise<void>
}

export class DocumentEraser {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  async eraseWhatIsDue(): Promise<void> {
    const { budget, server } = this.#options
    const freedBytes = await server().eraseIfDue()
    await budget.release(freedBytes)

    if (!this.#hasAttachmentsToErase) {
      this.scheduleErasure()
    }

    // We check again, because the deletion may just have become final, and no alarm is set then.
    if (this.#hasAttachmentsToErase) {
      return this.#eraseAttachmentBatch()
    }

    return this.#eraseIfIdle()
  }

  /** If the document is deleted, sets the alarm for the time at which that becomes final. */
  scheduleErasure(): void {
    const { log, isDeletionFinal } = this.#options.server()
    const hasContent = log.head.seq > 0
    if (hasContent || !isDeletionFinal) {
      this.#options.alarm.noLaterThan(log.rosterStore.erasesAtMs)
    }
  }

  get #hasAttachmentsToErase(): boolean {
    const { server, attachments } = this.#options
    return server().isDeletionFinal && !attachments.isEmpty
  }

  /** Erases the whole object if it has expired, or sets the alarm for its expiry. */
  async #eraseIfIdle(): Promise<void> {
    const { alarm, attachments, idleExpiry, server } = this.#options

    // Only members who have opened the document get live frames.
    const isInUse = [...server().clients].some(({ record }) => record.getsLiveFrames)
    if (idleExpiry.isDisabled || isInUse) {
      idleExpiry.postpone()
    }

    const { expiresAtMs } = idleExpiry
    if (expiresAtMs === undefined || Date.now() < expiresAtMs) {
      return alarm.noLaterThan(expiresAtMs)
    }

    return attachments.isEmpty ? this.#options.eraseEverything() : this.#eraseAttachmentBatch()
  }

  async #eraseAttachmentBatch(): Promise<void> {
    const { alarm, attachments } = this.#options

    // This alarm stands if the batch throws. Otherwise we bring it forward, for the next batch.
    alarm.noLaterThan(Date.now() + ATTACHMENTS_RETRY_MS)
    await attachments.deleteBatch()
    alarm.noLaterThan(Date.now() + SECOND_MS)
  }
}
