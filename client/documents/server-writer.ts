// Writes to a document's log for the application's server. A page records edits in its Y.Doc, and
// they are appended later. The server has no such Y.Doc, so its caller (room-log.ts) supplies each
// update and each *checkpoint* (a snapshot of the log), and repeats the attempts that fail.
//
// The edge's request for a checkpoint names its *base*, the sequence number of the one to replace.
// We keep the request until the caller next reads the log. The caller then takes it, merges the
// updates that it has read, and offers us the result.

import type { RequestResult } from '../../protocol/documents/frames.ts'
import { PROBLEM_BY_RESULT, type SyncState } from '../../protocol/documents/sync-state.ts'
import type { CheckpointWriter } from './checkpoint-writer.ts'
import type { ContentUploader, MergedLog } from './content-uploader.ts'
import type { LogConnector } from './log-connector.ts'
import { problemError } from './problems.ts'

interface Options {
  readonly state: SyncState
  readonly connections: LogConnector
  readonly uploader: ContentUploader
  readonly checkpointWriter: CheckpointWriter
}

export class ServerWriter {
  readonly #options: Options
  /** The base of the edge's request for a checkpoint, until the caller takes it. */
  #requestedBase: number | undefined

  constructor(options: Options) {
    this.#options = options
  }

  /**
   * Makes one attempt to append an edit. Resolves to true if the edge has stored it, and to false
   * if a later attempt may succeed. Rejects if the edge refuses the edit.
   */
  async tryAppend(update: Uint8Array): Promise<boolean> {
    const { state, connections, uploader, checkpointWriter } = this.#options
    const connection = connections.latest
    if (connection === undefined) {
      return false
    }

    // The edge's answer. It stays undefined if we send nothing, or do not understand the answer.
    let result: RequestResult | undefined
    await connections.enqueue(connection, async () => {
      if (!state.isCurrent) {
        return // We have not read the whole log yet.
      }

      // If the edge has refused a request as `stale` (outdated), it would do so again until we have
      // read everything that it had sent us by then.
      if (!connection.pages.isReadUpToStaleResponse) {
        return
      }

      // The edge keeps only one unfinished upload per client, so uploading a large edit now would
      // discard a checkpoint that is on its way.
      if (checkpointWriter.wouldBeDisplacedBy(update)) {
        return
      }

      result = await uploader.appendEdit(connection, update)
    })

    const problem = result && PROBLEM_BY_RESULT[result]
    if (problem !== undefined) {
      throw problemError(problem)
    }

    return result === 'ok'
  }

  keepCheckpointRequest(base: number): void {
    this.#requestedBase = base
  }

  /** Forgets the request that we have kept, and returns its base if it can be carried out now. */
  takeCheckpointRequest(): number | undefined {
    const base = this.#requestedBase
    this.#requestedBase = undefined

    return base !== undefined && this.#options.checkpointWriter.wouldWrite(base) ? base : undefined
  }

  /** Makes one attempt, and never rejects. If it fails, the edge asks again. */
  async offerCheckpoint(base: number, merged: MergedLog): Promise<void> {
    const { connections, checkpointWriter } = this.#options
    if (connections.latest !== undefined) {
      await checkpointWriter.write(connections.latest, base, merged)
    }
  }
}
