// Stores the jobs that the backend's Durable Object has to run later, and repeats each until it has
// succeeded. backend-client.ts sets the object's alarm to the earliest of `dueTimesMs`, and calls
// `runDue` when it fires.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { type BackendStore, readValue } from '../../../protocol/server/backend-host.ts'
import type { Job } from '../../../protocol/server/jobs.ts'
import { retryDelayMs } from '../../../protocol/server/schedule.ts'
import { wallClockMs } from '../../core/index.ts'

const PREFIX = 'later/'
/** The first key after all those with the prefix, because '0' follows '/' in ASCII. */
const PREFIX_END = 'later0'

interface LaterJob {
  readonly job: Job
  readonly dueAtMs: number
  readonly attempts: number
}

const decode = (bytes: Uint8Array) => decodeCbor(bytes)[0] as LaterJob

export class LaterJobs {
  readonly #store: BackendStore

  constructor(store: BackendStore) {
    this.#store = store
  }

  /** When each stored job is due. */
  get dueTimesMs(): number[] {
    return this.#readJobs().map(({ dueAtMs }) => dueAtMs)
  }

  /**
   * Schedules a job. Only one job of each name is stored, so if there is one already, the earlier
   * of the two times applies.
   */
  add(job: Job, atMs: number): void {
    const existing = this.#readJobs().find((stored) => stored.job.name === job.name)
    const dueAtMs = Math.min(atMs, existing?.dueAtMs ?? Infinity)
    this.#saveJob({ job, dueAtMs, attempts: 0 })
  }

  /** Runs the jobs that are due, one at a time. One that fails stays stored, with a later time. */
  async runDue(run: (job: Job) => Promise<unknown>, onFailure: (error: unknown) => void) {
    const due = this.#readJobs().filter(({ dueAtMs }) => dueAtMs <= wallClockMs())

    for (const { job, attempts } of due) {
      // The retry is stored first, because the object may be stopped during the job.
      const dueAtMs = wallClockMs() + retryDelayMs(attempts)
      const retry = this.#saveJob({ job, dueAtMs, attempts: attempts + 1 })
      await run(job).then(() => this.#deleteUnlessChanged(job, retry), onFailure)
    }
  }

  /**
   * Deletes a job that has succeeded. If its entry has changed, the job was added again while it
   * ran, and stays stored so that it runs once more.
   */
  #deleteUnlessChanged({ name }: Job, expected: Uint8Array): void {
    const key = PREFIX + name
    const stored = readValue(this.#store, key)
    if (stored !== undefined && equalBytes(stored, expected)) {
      this.#store.write(new Map([[key, undefined]]))
    }
  }

  #readJobs(): LaterJob[] {
    return this.#store.read(PREFIX, PREFIX_END).map(({ bytes }) => decode(bytes))
  }

  #saveJob(later: LaterJob): Uint8Array {
    const bytes = encodeCbor([later], later.job.name)
    this.#store.write(new Map([[PREFIX + later.job.name, bytes]]))
    return bytes
  }
}
