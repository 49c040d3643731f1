// Builds and uploads a *checkpoint*, the snapshot that replaces the beginning of a document's log,
// when the edge asks for one. Only one checkpoint is written at a time.
//
// A log's *base* is the sequence number of its current checkpoint, or 0. The edge's request names
// the base of its log, and `device.base` is that of this device's copy.

import type { SerialQueue } from '../../protocol/core/base/promises.ts'
import { CheckpointSchedule } from '../../protocol/documents/checkpoint-schedule.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { LogConnection, RunStep } from './log-connection.ts'
import type { LogContent, MergedLog } from './log-content.ts'
import type { LogSyncOptions } from './sync-types.ts'

interface Options extends Pick<LogSyncOptions, 'device' | 'time'> {
  readonly content: LogContent
  /** The queue of all work on the connection. */
  readonly tasks: SerialQueue
  /** True while this client has read the whole log, and may send its content to others. */
  mayWrite(): boolean
  onFailure(error: unknown, connection: LogConnection): void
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

  /** Set while a checkpoint is being written. It resolves when that ends, and never rejects. */
  get upload(): Promise<void> | undefined {
    return this.#upload
  }

  /**
   * Handles the edge's request. The application's server stores the edits, but keeps no merged
   * document to take a snapshot of. There, the request waits for `takeRequest`.
   */
  handleRequest(connection: LogConnection, base: number): void {
    if (this.#options.device.isServerCopy) {
      this.#schedule.defer(base)
    } else {
      this.start(connection, base)
    }
  }

  /** Returns true, once per request, if the application's server should build a checkpoint. */
  takeRequest(): boolean {
    const { device, time } = this.#options
    return this.#schedule.takeDeferred(device.base, time.nowMs()) && this.#upload === undefined
  }

  /** Starts writing a checkpoint. Without `merged`, it is built from this device's copy. */
  start(connection: LogConnection, base: number, merged?: MergedLog): void {
    this.#upload ??= this.#write(connection, base, merged).finally(() => {
      this.#upload = undefined
      this.#options.onFinished()
    })
  }

  /**
   * The edge keeps only one unfinished upload for each client. An edit that may be too large for a
   * single frame would need an upload, and so would discard the checkpoint that we are uploading.
   */
  wouldBeDisplacedBy(edit: Uint8Array): boolean {
    return this.#upload !== undefined && edit.length > CHUNK_BYTES / 2
  }

  /**
   * Each step is a separate task in the queue, so that edits never wait for more than one part of
   * the upload. It stops once the checkpoint is no longer needed.
   */
  async #write(connection: LogConnection, base: number, merged?: MergedLog): Promise<void> {
    const { device, time, content, tasks, mayWrite } = this.#options
    if (!this.#schedule.mayBuild(time.nowMs())) {
      return
    }

    const runStep: RunStep = (step) =>
      tasks.run(() => {
        const hasSameBase = device.base === base
        const hasEditsSinceBase = device.position.seq > base
        if (!hasSameBase || !hasEditsSinceBase || !mayWrite()) {
          throw new UnwantedCheckpoint()
        }

        return step()
      })

    try {
      const result = await content.appendCheckpoint(connection, runStep, merged)
      this.#schedule.recordResult(result, time.nowMs())
    } catch (error) {
      if (!(error instanceof UnwantedCheckpoint)) {
        this.#options.onFailure(error, connection)
      }
    }
  }
}
