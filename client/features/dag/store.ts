// Keeps the state of a DAG on this device, for shared-dag.ts. A *batch* is the set of signed
// changes that one decision makes final, and a *checkpoint* is the state that results from it.
//
// We store the newest checkpoint, and the batches that we have approved since then. Writes happen
// in order, in the background.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { Batch } from '../../../protocol/features/dag/batch.ts'
import { type Checkpoint, encodeMessage } from '../../../protocol/features/dag/crypto/wire.ts'
import { type Storage, storageBelow } from '../../host/index.ts'

// The storage sorts the numbers in keys numerically. These keys therefore list each checkpoint (0)
// before the batches that build on it (1), and those before the next checkpoint.
const checkpointKey = (number: number) => `${number}/0`
const batchKey = (checkpointNumber: number, digest: string) => `${checkpointNumber}/1/${digest}`

/** Committing this value deletes a key. */
const DELETE = undefined

export class DagStore {
  readonly #storage: Storage
  readonly #onFailure: (error: WaypostError) => void
  readonly #writes = new SerialQueue()
  /** Each batch is written only once, however often a hostile member proposes it. */
  readonly #storedBatches = new WeakSet<Batch>()

  /** `scope` is the hash that identifies the DAG. */
  constructor(storage: Storage, scope: string, onFailure: (error: WaypostError) => void) {
    this.#storage = storageBelow(storage, `${scope}/`)
    this.#onFailure = onFailure
  }

  /** Resolves to the checkpoint and then the batches, each encoded as a message. */
  async load(): Promise<Uint8Array[]> {
    const entries = await this.#storage.list('')
    return entries.map(([, bytes]) => bytes)
  }

  saveBatch(batch: Batch): void {
    if (this.#storedBatches.has(batch)) {
      return
    }

    const { number, digest, vertices } = batch

    // A batch has the number of the checkpoint that it leads to. We file it under the one before.
    const key = batchKey(number - 1, digest)

    this.#storedBatches.add(batch)
    this.#write(async () => {
      await this.#storage.commit(new Map([[key, encodeMessage({ kind: 'vertices', vertices })]]))
    })
  }

  /**
   * Also deletes all earlier entries. Later ones are kept, because another tab may be further ahead
   * than we are.
   */
  saveCheckpoint(checkpoint: Checkpoint): void {
    const key = checkpointKey(checkpoint.number)

    this.#write(async () => {
      const earlier = await this.#storage.list('', { before: key })
      const deletions = earlier.map(([oldKey]) => [oldKey, DELETE] as const)
      const bytes = encodeMessage({ kind: 'checkpoint', checkpoint })

      await this.#storage.commit(new Map([...deletions, [key, bytes]]))
    })
  }

  /** Resolves once each write so far has succeeded, or has been reported to `onFailure`. */
  settled(): Promise<void> {
    return this.#writes.settled()
  }

  #write(write: () => Promise<void>): void {
    const fail = (cause: unknown) =>
      this.#onFailure(new WaypostError('storage-failed', 'the DAG could not be stored', { cause }))

    // The failure is reported inside the queued task, and therefore before `settled` resolves.
    void this.#writes.run(() => write().catch(fail))
  }
}
