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

    // This erases the content if the deletion is final, and does nothing otherwise.
    const freedBytes = await server().eraseIfDue()
    await budget.release(freedBytes)

    if (!this.#hasAttachmentsToErase) {
      this.scheduleErasure()
    }

    // This is not an `else`, because the getter reads the clock. If the deletion has become final
    // since the check above, no alarm may have been set, so we must start on the attachments now.
    if (this.#hasAttachmentsToErase) {
      return this.#eraseAttachmentBatch()
    }

    return this.#eraseIfIdle()
  }

  /** If the document is deleted, sets the alarm for the time at which that becomes final. */
  scheduleErasure(): void {
    const { alarm, server } = this.#options
    alarm.noLaterThan(server().pendingErasureAtMs)
  }

  get #hasAttachmentsToErase(): boolean {
    const { server, attachments } = this.#options
    return server().isDeletionFinal && !attachments.isEmpty
  }

  /** Erases the whole object if it has expired, or sets the alarm for its expiry. */
  async #eraseIfIdle(): Promise<void> {
    const { alarm, attachments, idleExpiry, server } = this.#options

    if (idleExpiry.isDisabled || server().isInUse) {
      idleExpiry.postpone()
    }

    const { expiresAtMs } = idleExpiry
    if (expiresAtMs === undefined || Date.now() < expiresAtMs) {
      return alarm.noLaterThan(expiresAtMs)
    }

    // Attachments are stored in other objects. They go first, while we still have their list.
    if (!attachments.isEmpty) {
      return this.#eraseAttachmentBatch()
    }

    return this.#options.eraseEverything()
  }

  async #eraseAttachmentBatch(): Promise<void> {
    const { alarm, attachments } = this.#options

    // We set the alarm for a retry first, in case the batch throws. If the batch succeeds, we bring
    // the alarm forward to continue with the next one.
    alarm.noLaterThan(Date.now() + ATTACHMENTS_RETRY_MS)
    await attachments.deleteBatch()
    alarm.noLaterThan(Date.now() + SECOND_MS)
  }
}
