// Uploads a *checkpoint*, the snapshot that replaces the beginning of a document's log, when the
// edge asks for one. The request names its *base*: the sequence number of the checkpoint to
// replace, or 0. Only one checkpoint is uploaded at a time.
//
// A page has the document's content, so it builds the checkpoint as soon as it is asked. The
// application's server stores only the log's updates, so it takes three steps:
// 1. `handleRequest` remembers the request.
// 2. When the server next reads the document, it learns of the request from `takeDeferredRequest`.
// 3. It merges the updates, and passes the result to `uploadMerged`.

import { CheckpointSchedule } from '../../protocol/documents/checkpoint-schedule.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { ConnectionManager } from './connection-manager.ts'
import type { ContentUploader, MergedLog } from './content-uploader.ts'
import type { LogConnection, RunStep } from './log-connection.ts'
import type { LogSyncOptions } from './sync-types.ts'

/** An edit up to this size surely fits into one frame, whatever its encryption adds. */
const SINGLE_FRAME_EDIT_BYTES = CHUNK_BYTES / 2

interface Options extends Pick<LogSyncOptions, 'storedCopy' | 'time'> {
  readonly uploader: ContentUploader
  readonly connections: Pick<ConnectionManager, 'tasks' | 'handleFailure'>
  /** True while this client has read the whole log, and may send its content to others. */
  mayUpload(): boolean
  /** Called after each attempt, whatever its outcome. */
  onFinished(): void
}

/** Ends the upload of a checkpoint that the edge no longer wants. */
class UnwantedCheckpoint extends Error {}

export class CheckpointWriter {
  readonly #options: Options
  readonly #schedule = new CheckpointSchedule()
  #upload: Promise<void> | undefined

  constructor(options: Options) {
    this.#options = options
  }

  /** Set while a checkpoint is being uploaded. It resolves when that ends, and never rejects. */
  get upload(): Promise<void> | undefined {
    return this.#upload
  }

  handleRequest(connection: LogConnection, base: number): void {
    if (this.#options.storedCopy.isServerCopy) {
      this.#schedule.defer(base)
    } else {
      this.#startUpload(connection, base)
    }
  }

  /**
   * Returns true, once per request, if the application's server should build a checkpoint. The
   * request's base is then that of the stored copy, because a request for any other is dropped.
   */
  takeDeferredRequest(): boolean {
    const { storedCopy, time } = this.#options
    const isWanted = this.#schedule.takeDeferred(storedCopy.checkpointSeq, time.nowMs())

    // A request during an upload is dropped. If that upload fails, the edge asks again.
    return isWanted && this.#upload === undefined
  }

  /** Uploads a checkpoint that the application's server has built, unless one is under way. */
  uploadMerged(connection: LogConnection, base: number, merged: MergedLog): void {
    this.#startUpload(connection, base, merged)
  }

  /** Without `merged`, the checkpoint is built from this device's copy. */
  #startUpload(connection: LogConnection, base: number, merged?: MergedLog): void {
    this.#upload ??= this.#runUpload(connection, base, merged).finally(() => {
      this.#upload = undefined
      this.#options.onFinished()
    })
  }

  /**
   * The edge keeps only one unfinished upload for each client. An edit that is too large for a
   * single frame would need an upload, and so would discard the checkpoint that we are uploading.
   */
  wouldBeDisplacedBy(edit: Uint8Array): boolean {
    return this.#upload !== undefined && edit.length > SINGLE_FRAME_EDIT_BYTES
  }

  /**
   * Each step is a separate task in the connection's queue, so that edits never wait for more than
   * one part of the upload. It stops once the checkpoint is no longer needed.
   */
  async #runUpload(connection: LogConnection, base: number, merged?: MergedLog): Promise<void> {
    const { time, uploader, connections } = this.#options

    const isBackingOff = !this.#schedule.mayBuild(time.nowMs())
    if (isBackingOff) {
      return
    }

    // The uploader passes each of its steps to this function. An error thrown here ends the upload,
    // and arrives in the `catch` below.
    const runStep: RunStep = (step) =>
      connections.tasks.run(() => {
        if (!this.#isStillWanted(base)) {
          throw new UnwantedCheckpoint()
        }

        return step()
      })

    try {
      const result = await uploader.appendCheckpoint(connection, runStep, merged)
      this.#schedule.recordResult(result, time.nowMs())
    } catch (error) {
      if (!(error instanceof UnwantedCheckpoint)) {
        connections.handleFailure(connection, error)
      }
    }
  }

  #isStillWanted(base: number): boolean {
    const { storedCopy, mayUpload } = this.#options
    const hasSameBase = storedCopy.checkpointSeq === base
    const hasEditsSinceBase = storedCopy.position.seq > base

    return hasSameBase && hasEditsSinceBase && mayUpload()
  }
}
