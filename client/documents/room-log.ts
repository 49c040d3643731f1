// Gives the application's server access to the *log* of a room's document, which is the sequence of
// encrypted edits that the edge stores. room-admin.ts opens it. This class verifies, decrypts,
// signs and appends updates, but never applies them to a Y.Doc. The caller of `read` does
// (replay.ts).
//
// A *checkpoint* is a snapshot that replaces the beginning of the log. The edge asks for one when
// the log grows long. `read` passes that request on to its caller, which builds the checkpoint and
// returns it through `compact`.

import { SerialQueue, sleep } from '../../protocol/core/base/promises.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { CheckpointRequest, DocumentLog } from '../../protocol/documents/room-log.ts'
import { type FeatureHost, within } from '../core/index.ts'
import { callLimits } from './call-limits.ts'
import { OpenDocuments } from './open-documents.ts'
import type { Replica } from './replica.ts'
import type { SyncedDocument } from './synced-document.ts'
import { mergeInHalves } from './updates.ts'

/** The pause before another attempt to read or append. */
const RETRY_MS = 100
/** Concurrent edits share an entry up to this size, or a burst would exceed the socket's rate. */
const BATCH_BYTES = CHUNK_BYTES / 2

interface Batch {
  readonly updates: Uint8Array[]
  readonly stored: Promise<void>
  bytes: number
}

export class RoomLog {
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #document: SyncedDocument
  readonly #isSuccessor: boolean
  readonly #appendQueue = new SerialQueue()
  /** The edits that wait for an earlier append. Further edits can still join them. */
  #openBatch: Batch | undefined

  constructor(
    host: FeatureHost,
    replica: Replica,
    document: SyncedDocument,
    { isSuccessor }: { readonly isSuccessor: boolean },
  ) {
    this.#isSuccessor = isSuccessor
    this.#host = host
    this.#replica = replica
    this.#document = document
  }

  /** True if the log will not sync again unless it is reopened. */
  get hasEnded(): boolean {
    return this.#document.hasEnded
  }

  /**
   * True if this document is a *successor*, which has taken the place of one that was deleted for
   * good, and its log is still empty.
   */
  get isUnusedSuccessor(): boolean {
    return this.#isSuccessor && this.#replica.device.position.seq === 0
  }

  /** Rejects if the document is deleted or out of reach. */
  sync(): Promise<void> {
    return this.#document.sync()
  }

  /** Resolves to everything that the edge has stored. */
  read(): Promise<DocumentLog> {
    const { log } = this.#replica
    return this.#retry('readDocument', async (signal) => {
      await this.#document.sync({ signal })

      // Our copy of the log can be incomplete while a sync task is running, so we take the snapshot
      // as a task in the same queue. If the connection was lost meanwhile, `#retry` tries again.
      let result: DocumentLog | undefined
      await log.enqueue(async () => {
        result = log.isSynced ? this.#snapshot() : undefined
      })

      return result
    })
  }

  /** Resolves to the newest version that the edge had stored by this date. */
  readAt(date: Date): Promise<DocumentLog> {
    return this.#retry('readDocument', async (signal) => {
      await this.#document.sync({ signal })
      const version = await this.#replica.log.readVersion(date.getTime())
      return version && { updates: version.updates }
    })
  }

  /** Resolves once the edge has stored the update, which must be the server's own. */
  append(update: Uint8Array): Promise<void> {
    const batch = this.#openBatch
    if (batch !== undefined && batch.bytes + update.length <= BATCH_BYTES) {
      batch.updates.push(update)
      batch.bytes += update.length
      return batch.stored
    }

    const updates = [update]
    const stored = this.#retry('editDocument', (signal) =>
      this.#appendQueue.run(() => this.#tryAppend(updates, signal)),
    ).then(() => {})
    this.#openBatch = { updates, stored, bytes: update.length }

    return stored
  }

  /**
   * Uploads a checkpoint that the caller has built. It is dropped if the members have changed since
   * the request, because a removal may have invalidated some of the edits in it.
   */
  async compact(request: CheckpointRequest, update: Uint8Array): Promise<void> {
    const { log, membership } = this.#replica
    await this.#document.sync()

    if (membership.roster.version === request.rosterVersion) {
      await log.offerCheckpoint(request.base, { update, position: request.position })
    }
  }

  async delete(): Promise<void> {
    await this.#document.sync()
    await this.#document.delete()

    // Wait until the copy in our own storage has been erased too.
    await OpenDocuments.of(this.#host).erasures.finished()
  }

  close(): Promise<void> {
    return this.#document.close()
  }

  /** Returns the log's updates, with the edge's request for a checkpoint if there is one. */
  #snapshot(): DocumentLog {
    const { device, log, membership } = this.#replica
    const updates = device.rows.map(({ update }) => update)

    if (!log.takeCheckpointRequest()) {
      return { updates }
    }

    const { seq, digest } = device.position
    const rosterVersion = membership.roster.version
    return {
      updates,
      checkpointRequest: { base: device.base, position: { seq, digest }, rosterVersion },
    }
  }

  /** Makes one attempt for `#retry`, so it resolves to undefined if another one is needed. */
  async #tryAppend(updates: Uint8Array[], signal: AbortSignal): Promise<'stored' | undefined> {
    // From now on, further edits start a new batch.
    if (this.#openBatch?.updates === updates) {
      this.#openBatch = undefined
    }

    signal.throwIfAborted()

    if (await this.#replica.log.tryAppend(mergeInHalves(updates))) {
      return 'stored'
    }

    // This waits for the connection, or rejects with the reason why there will be none.
    await this.#document.sync({ signal })
    return undefined
  }

  /** Repeats an attempt until it has a result, or the call's time is up. */
  #retry<Result>(
    what: string,
    attempt: (signal: AbortSignal) => Promise<Result | undefined>,
  ): Promise<Result> {
    return within(what, callLimits(what, {}, this.#host, this.#replica), async (signal) => {
      for (;;) {
        const result = await attempt(signal)
        if (result !== undefined) {
          return result
        }

        await sleep(RETRY_MS, signal)
      }
    })
  }
}
