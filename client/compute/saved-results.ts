
import { JOB_RETENTION_MS } from '../../protocol/compute/limits.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import type { FeatureHost, Storage } from '../core/index.ts'
import { hashOf } from './calls.ts'

/** Saves the results of an unfinished job on this device, so that `map` can resume after a reload. */
export class SavedResults {
  readonly #storage: Storage
  readonly #id: string
  #changes = new Map<string, Uint8Array | undefined>()
  #writing: Promise<void> = Promise.resolve()

  private constructor(storage: Storage, id: string) {
    this.#storage = storage
    this.#id = id
  }

  /**
   * Opens a job's results and deletes expired jobs. The id covers the task and its inputs, so a call with
   * different inputs starts afresh.
   */
  static async open(
    host: FeatureHost,
    call: readonly unknown[],
    inputs: readonly Uint8Array[],
  ): Promise<SavedResults> {
    const { storage } = host
    const id = `job-${await hashOf(host, utf8(JSON.stringify(call)), encodeCbor(inputs, 'inputs'))}`
    for (const [key, value] of await storage.list('jobs/'))
      if (Date.now() - Number(decodeCbor(value)[0]) > JOB_RETENTION_MS)
        await new SavedResults(storage, key.slice('jobs/'.length)).delete()
    await storage.commit(new Map([[`jobs/${id}`, encodeCbor([Date.now()], 'time')]]))
    return new SavedResults(storage, id)
  }

  async list(): Promise<Map<number, Uint8Array>> {
    const entries = await this.#storage.list(`results/${this.#id}/`)
    return new Map(entries.map(([key, data]) => [Number(key.split('/')[2]), data]))
  }

  /** Resolves once the change is on disk. Changes made during a commit are batched into the next one. */
  set(index: number, data: Uint8Array | undefined): Promise<void> {
    if (this.#changes.size === 0)
      this.#writing = this.#writing.then(() => {
        const changes = this.#changes
        this.#changes = new Map()
        return this.#storage.commit(changes)
      })
    this.#changes.set(`results/${this.#id}/${index}`, data)
    return this.#writing
  }

  async delete(): Promise<void> {
    await this.#writing
    const keys = (await this.#storage.list(`results/${this.#id}/`)).map(([key]) => key)
    await this.#storage.commit(new Map([...keys, `jobs/${this.#id}`].map((key) => [key, undefined])))
  }
}
