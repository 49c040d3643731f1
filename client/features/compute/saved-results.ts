// Saves the results of an unfinished job on this device, so that `map` can resume after a reload.
// `jobs/<id>` holds the time at which a job was last started, and `results/<id>/<index>` a result.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import type { FeatureHost, Storage } from '../../host/index.ts'
import { hashParts } from './calls.ts'

/** Results of an unfinished job are deleted after a week. */
const JOB_RETENTION_MS = 7 * DAY_MS

export class SavedResults {
  readonly #storage: Storage
  readonly #id: string
  /** The changes for the next commit. Undefined stands for a deletion. */
  #changes = new Map<string, Uint8Array | undefined>()
  readonly #commits = new SerialQueue()
  /** The commit that includes the latest change. */
  #lastCommit: Promise<void> = Promise.resolve()

  private constructor(storage: Storage, id: string) {
    this.#storage = storage
    this.#id = id
  }

  /**
   * Opens a job's results and deletes expired jobs. The job's id is a hash of the call's
   * arguments, so a call that differs in any of them starts afresh.
   */
  static async open(
    host: FeatureHost,
    { job, task, copies }: { readonly job: string; readonly task: string; readonly copies: number },
    inputs: readonly Uint8Array[],
  ): Promise<SavedResults> {
    const { storage } = host
    const description = utf8(JSON.stringify([job, task, copies]))
    const hash = await hashParts(host, description, encodeCbor(inputs, 'inputs'))
    const id = `job-${hash}`

    for (const [key, value] of await storage.list('jobs/')) {
      const startedAtMs = Number(decodeCbor(value)[0])
      if (Date.now() - startedAtMs > JOB_RETENTION_MS) {
        await new SavedResults(storage, key.slice('jobs/'.length)).delete()
      }
    }

    await storage.commit(new Map([[`jobs/${id}`, encodeCbor([Date.now()], 'time')]]))
    return new SavedResults(storage, id)
  }

  /** Resolves to the encoded results, keyed by the index of their input. */
  async list(): Promise<Map<number, Uint8Array>> {
    const entries = await this.#storage.list(`results/${this.#id}/`)
    return new Map(entries.map(([key, data]) => [Number(key.split('/')[2]), data]))
  }

  save(index: number, data: Uint8Array): Promise<void> {
    return this.#change(index, data)
  }

  remove(index: number): Promise<void> {
    return this.#change(index, undefined)
  }

  /**
   * Resolves once the change is on disk. Changes made during a commit are batched into the next
   * one.
   */
  #change(index: number, data: Uint8Array | undefined): Promise<void> {
    // The first change queues a commit, which takes along all changes made before it starts.
    if (this.#changes.size === 0) {
      this.#lastCommit = this.#commits.run(() => {
        const changes = this.#changes
        this.#changes = new Map()
        return this.#storage.commit(changes)
      })
    }

    this.#changes.set(`results/${this.#id}/${index}`, data)
    return this.#lastCommit
  }

  async delete(): Promise<void> {
    await this.#lastCommit

    const results = await this.#storage.list(`results/${this.#id}/`)
    const keys = [...results.map(([key]) => key), `jobs/${this.#id}`]
    await this.#storage.commit(new Map(keys.map((key) => [key, undefined])))
  }
}
