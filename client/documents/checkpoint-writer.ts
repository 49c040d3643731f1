// Builds and uploads a *checkpoint*, the snapshot that replaces the beginning of a document's log,
// after the edge has asked for one. The request names its *base*: the sequence number of the
// checkpoint to replace, or 0. Only one checkpoint is uploaded at a time.

import { CheckpointSchedule } from '../../protocol/documents/checkpoint-schedule.ts'
import type { RequestResult } from '../../protocol/documents/frames.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { Time } from '../core/internals.ts'
import type { ContentUploader, MergedLog } from './content-uploader.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogConnector } from './log-connector.ts'
import type { StoredCopy } from './stored-copy.ts'

/** An edit up to this size surely fits into one frame, whatever its encryption adds. */
const SINGLE_FRAME_EDIT_BYTES = CHUNK_BYTES / 2

interface Options {
  readonly time: Time
  /** This device's copy of the log. */
  readonly storedCopy: StoredCopy
  readonly uploader: ContentUploader
  readonly connections: Pick<LogConnector, 'tasks' | 'handleFailure'>
  /** True while this client has read the whole log, and may send its content to others. */
  mayUpload(): boolean
  /** Called after each attempt, whatever its outcome. */
  onFinished(): void
}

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

  /** False if `write` would ignore this request, so that merging the log for it would be wasted. */
  wouldWrite(base: number): boolean {
    const { storedCopy, time } = this.#options
    const isReady = this.#upload === undefined && this.#schedule.mayBuild(time.nowMs())

    return isReady && storedCopy.checkpointSeq === base
  }

  /**
   * Makes one attempt to replace the checkpoint `base`, and resolves when it ends. If an upload is
   * under way already, this only waits for that one. After a failure, the edge asks again.
   *
   * The application's server passes the content as `merged`. A page uses its stored copy.
   */
  write(connection: LogConnection, base: number, merged?: MergedLog): Promise<void> {
    this.#upload ??= this.#attempt(connection, base, merged).finally(() => {
      this.#upload = undefined
      this.#options.onFinished()
    })

    return this.#upload
  }

  /**
   * The edge keeps only one unfinished upload for each client. An edit that is too large for a
   * single frame would need an upload, and so would discard the checkpoint that we are uploading.
   */
  wouldBeDisplacedBy(edit: Uint8Array): boolean {
    return this.#upload !== undefined && edit.length > SINGLE_FRAME_EDIT_BYTES
  }

  async #attempt(connection: LogConnection, base: number, merged?: MergedLog): Promise<void> {
    const { time, connections } = this.#options

    const isBackingOff = !this.#schedule.mayBuild(time.nowMs())
    if (isBackingOff) {
      return
    }

    try {
      const result = await this.#buildAndAppend(connection, base, merged)
      this.#schedule.recordResult(result, time.nowMs())
    } catch (error) {
      connections.handleFailure(connection, error)
    }
  }

  /** Resolves to undefined if no checkpoint can be built, or if the edge's answer is unknown. */
  async #buildAndAppend(
    connection: LogConnection,
    base: number,
    merged: MergedLog | undefined,
  ): Promise<RequestResult | undefined> {
    const { uploader } = this.#options

    const checkpoint = await this.#runStep(base, () => uploader.buildCheckpoint(merged))
    if (checkpoint === undefined || checkpoint === 'stale') {
      return checkpoint
    }

    return uploader.appendCheckpoint(connection, checkpoint, (send) => this.#runStep(base, send))
  }

  /**
   * Each step is a separate task in the connection's queue, so that edits never wait for more than
   * one part of the upload. If the checkpoint is no longer wanted by then, the step is skipped, and
   * its result is `stale`, which is also the edge's answer to an outdated checkpoint.
   */
  #runStep<Result>(base: number, step: () => Promise<Result>): Promise<Result | 'stale'> {
    return this.#options.connections.tasks.run<Result | 'stale'>(async () =>
      this.#isStillWanted(base) ? step() : 'stale',
    )
  }

  #isStillWanted(base: number): boolean {
    const { storedCopy, mayUpload } = this.#options
    const hasSameBase = storedCopy.checkpointSeq === base
    const hasEditsSinceBase = storedCopy.position.seq > base

    return hasSameBase && hasEditsSinceBase && mayUpload()
  }
}
