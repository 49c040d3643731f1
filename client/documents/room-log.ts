// Gives the application's server access to the *log* of a room's document, which is the sequence of
// encrypted edits that the edge stores. room-admin.ts opens it. This class verifies, decrypts,
// signs and appends updates, but never applies them to a Y.Doc. The caller of `read` does
// (replay.ts).
//
// A *checkpoint* is a snapshot that replaces the beginning of the log. The edge asks for one when
// the log grows long. `read` passes that request on to its caller, which builds the checkpoint and
// returns it through `compact`.
//
// The `document` gives us `sync()`, `delete()` and `close()`. Its `replica` holds our copy of the
// log (`storedCopy`), the list of the document's members (`membership.roster`), and the connection
// to the edge (`logSync`), whose `serverWriter` uploads our edits and checkpoints.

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
/**
 * With an entry for each edit, a burst of edits would exceed the socket's rate limit. So concurrent
 * edits share one entry, up to this size.
 */
const BATCH_BYTES = CHUNK_BYTES / 2

/** The result of an attempt that has to be repeated, usually because the connection was lost. */
const RETRY = Symbol('retry')

/** Edits that are appended as one entry. */
interface Batch {
  readonly updates: Uint8Array[]
  bytes: number
}

export class RoomDocumentLog {
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #document: SyncedDocument
  readonly #isSuccessor: boolean
  readonly #appendQueue = new SerialQueue()
  /** The batch that waits for an earlier append. Further edits can still join it. */
  #waiting: { readonly batch: Batch; readonly stored: Promise<void> } | undefined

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
    return this.#document.hasStoppedSyncing
  }

  /**
   * True if this document is a *successor*, which has taken the place of one that was deleted for
   * good, and its log is still empty.
   */
  get isUnusedSuccessor(): boolean {
    return this.#isSuccessor && this.#replica.storedCopy.position.seq === 0
  }

  /** Rejects if the document is deleted or out of reach. */
  sync(): Promise<void> {
    return this.#document.sync()
  }

  /** Resolves to everything that the edge has stored. */
  read(): Promise<DocumentLog> {
    const { logSync } = this.#replica
    return this.#retry<DocumentLog>('readDocument', async (signal) => {
      await this.#document.sync({ signal })

      // Our copy of the log can be incomplete while a sync task is running, so we read it as a task
      // in the same queue.
      return logSync.enqueue(async () => (logSync.isSynced ? this.#readStoredLog() : RETRY))
    })
  }

  /** Resolves to the newest version that the edge had stored by this date. Rejects if none. */
  readAt(date: Date): Promise<DocumentLog> {
    return this.#retry<DocumentLog>('readDocument', async (signal) => {
      await this.#document.sync({ signal })

      const version = await this.#replica.logSync.readVersion(date.getTime())
      const wasConnectionLost = version === undefined
      return wasConnectionLost ? RETRY : { updates: version.updates }
    })
  }

  /** Resolves once the edge has stored the update, which must be the server's own. */
  append(update: Uint8Array): Promise<void> {
    const waiting = this.#waiting
    if (waiting !== undefined && waiting.batch.bytes + update.length <= BATCH_BYTES) {
      waiting.batch.updates.push(update)
      waiting.batch.bytes += update.length
      return waiting.stored
    }

    const batch = { updates: [update], bytes: update.length }
    const stored = this.#retry<undefined>('editDocument', (signal) =>
      this.#appendQueue.run(() => this.#tryAppend(batch, signal)),
    )

    this.#waiting = { batch, stored }
    return stored
  }

  /**
   * Uploads a checkpoint that the caller has built. It is dropped if the members have changed since
   * the request, because a removal may have invalidated some of the edits in it.
   */
  async compact(request: CheckpointRequest, update: Uint8Array): Promise<void> {
    const { logSync, membership } = this.#replica
    await this.#document.sync()

    const areMembersUnchanged = membership.roster.version === request.rosterVersion
    if (areMembersUnchanged) {
      const { base, position } = request
      await logSync.serverWriter.offerCheckpoint(base, { update, position })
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

  /**
   * Returns the log's updates. If the edge has asked for a checkpoint, this also takes that request
   * and returns it, so that later reads do not get it again.
   */
  #readStoredLog(): DocumentLog {
    const { storedCopy, logSync, membership } = this.#replica
    const updates = storedCopy.rows.map(({ update }) => update)

    const base = logSync.serverWriter.takeCheckpointRequest()
    if (base === undefined) {
      return { updates }
    }

    const { seq, digest } = storedCopy.position
    const checkpointRequest = {
      base,
      position: { seq, digest },
      rosterVersion: membership.roster.version,
    }

    return { updates, checkpointRequest }
  }

  async #tryAppend(batch: Batch, signal: AbortSignal): Promise<typeof RETRY | undefined> {
    // From now on, further edits start a new batch.
    if (this.#waiting?.batch === batch) {
      this.#waiting = undefined
    }

    signal.throwIfAborted()

    const isStored = await this.#replica.logSync.serverWriter.tryAppend(
      mergeInHalves(batch.updates),
    )
    if (isStored) {
      return undefined
    }

    // This waits for the connection, or rejects with the reason why there will be none.
    await this.#document.sync({ signal })
    return RETRY
  }

  /** Repeats an attempt until it has a result, or the default timeout of a call has passed. */
  #retry<Result>(
    what: string,
    attempt: (signal: AbortSignal) => Promise<Result | typeof RETRY>,
  ): Promise<Result> {
    const defaultLimits = callLimits(what, {}, this.#host, this.#replica)

    return within(what, defaultLimits, async (signal) => {
      for (;;) {
        const result = await attempt(signal)
        if (result !== RETRY) {
          return result
        }

        await sleep(RETRY_MS, signal)
      }
    })
  }
}
