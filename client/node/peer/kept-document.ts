// A shared document that an always-on peer keeps open, as one of its tasks (tasks.ts). The task is
// over once the document has been deleted, the peer has been removed from it, or it no longer fits.

import type { SharedDocument } from '../../documents/index.ts'
import { encodeStateAsUpdate } from '../../documents/internals.ts'
import type { RunningTask } from './tasks.ts'

interface KeptDocumentOptions {
  /** Returns true if the peer has room for a document of this size. */
  fits(bytes: number): boolean
  onMeasured(bytes: number): void
  /**
   * Closing fails if changes could not be saved, for example on a full disk. That is only worth a
   * report, because this peer makes no edits of its own, and the members still have theirs.
   */
  onCloseFailed(error: unknown): void
}

export class KeptDocument implements RunningTask {
  readonly #document: SharedDocument
  readonly #options: KeptDocumentOptions
  /** Measuring means encoding the whole document, so we keep the result until the next change. */
  #measuredBytes: number | undefined
  #isOver = false

  constructor(document: SharedDocument, options: KeptDocumentOptions) {
    this.#document = document
    this.#options = options

    document.doc.on('update', () => {
      this.#measuredBytes = undefined
    })
  }

  bytes(): number {
    if (this.#measuredBytes === undefined) {
      this.#measuredBytes = encodeStateAsUpdate(this.#document.doc).length
      this.#options.onMeasured(this.#measuredBytes)
    }

    return this.#measuredBytes
  }

  /** Also closes the document, because a task that is over is restarted without being stopped. */
  check(): 'running' | 'over' {
    if (!this.#isOver && !this.#canBeKept()) {
      this.#isOver = true
      void this.stop()
    }

    return this.#isOver ? 'over' : 'running'
  }

  async stop(): Promise<void> {
    await this.#document.close().catch(this.#options.onCloseFailed)
  }

  #canBeKept(): boolean {
    const code = this.#document.error?.code
    const hasLostAccess = code === 'removed' || code === 'deleted'
    return !hasLostAccess && this.#options.fits(this.bytes())
  }
}
