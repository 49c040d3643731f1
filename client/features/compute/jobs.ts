// Implements `compute.map`. Each call is a *job*, with one *task* for each input. This file checks
// the arguments, starts a `RunningJob` (running-job.ts) for the call, and passes it the peers'
// results. If the application names the job, its results are also saved, so that the job can resume
// after a reload.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { unlessMalformed } from '../../../protocol/core/base/formats/basic-codecs.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import type { Frame } from '../../../protocol/features/compute/frames.ts'
import { DATA_BYTES_MAX, PEERS_MAX } from '../../../protocol/features/compute/limits.ts'
import { checkOptions, type FeatureHost, nowMs, type Resource, within } from '../../host/index.ts'
import type { ComputeEvents, MapOptions } from './api.ts'
import { checkCount } from './calls.ts'
import type { Peers } from './peers.ts'
import { type JobCall, RunningJob } from './running-job.ts'
import { SavedResults } from './saved-results.ts'

const NAME_LENGTH_MAX = 200

/** A `RunningJob` with any type of result. */
interface JobListener {
  updateWorkers(): void
  receive(from: string, frame: Frame<'result' | 'heartbeat'>): void
}

export class Jobs {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #resource: Resource<ComputeEvents>
  readonly #running = new Map<number, JobListener>()

  constructor(host: FeatureHost, peers: Peers, resource: Resource<ComputeEvents>) {
    this.#host = host
    this.#peers = peers
    this.#resource = resource

    peers.onChange(() => {
      for (const job of this.#running.values()) {
        job.updateWorkers()
      }
    })

    peers.onFrame((from, frame) => {
      if (frame.kind === 'result') {
        this.#running.get(frame.job)?.receive(from, replaceInvalidResult(frame))
      }

      if (frame.kind === 'heartbeat') {
        for (const job of this.#running.values()) {
          job.receive(from, frame)
        }
      }
    })
  }

  async map<Result>(
    values: readonly unknown[],
    task: string,
    options: MapOptions = {},
  ): Promise<Result[]> {
    checkOptions('map', options, ['copies', 'job', 'onProgress', 'timeoutMs', 'signal'])

    const { copies = 2, job: jobName } = options
    checkInputsAndTask(values, task)
    checkCount('map: copies', copies, PEERS_MAX)

    if (jobName !== undefined && typeof jobName !== 'string') {
      throw new TypeError('map: job must be a string')
    }

    if (jobName !== undefined && !this.#host.self.isPersistent) {
      throw new TypeError(
        "map: `job` needs a persistent identity to save its results; use createClient({ edge, identity: 'me' })",
      )
    }

    const inputs = encodeInputs(values)

    // By default, the call times out only when results stop arriving.
    let lastResultAtMs = 0
    const onResult = () => {
      lastResultAtMs = nowMs()
    }

    const limits = {
      ...options,
      closed: this.#peers.closeSignal,
      progressAtMs: () => lastResultAtMs,
    }
    return within('map', limits, async (signal) => {
      let saved: SavedResults | undefined
      if (jobName !== undefined) {
        saved = await SavedResults.open(this.#host, { job: jobName, task, copies }, inputs)
      }

      const call = { ...options, taskName: task, copies, inputs, signal, onResult }
      const results = await this.#run<Result>(call, saved)
      await saved?.delete()

      return results
    })
  }

  /** Runs the tasks that have no saved result, and resolves to all results in order. */
  async #run<Result>(call: JobCall, saved: SavedResults | undefined): Promise<Result[]> {
    const savedResults = (await saved?.list()) ?? new Map<number, Uint8Array>()
    const job = new RunningJob<Result>(this.#peers, this.#resource, call, saved)
    this.#running.set(job.id, job)

    try {
      return await job.run(savedResults)
    } finally {
      this.#running.delete(job.id)
    }
  }
}

function checkInputsAndTask(values: unknown, task: unknown): void {
  if (!Array.isArray(values)) {
    throw new TypeError('map: the first argument must be an array, with one input for each task')
  }

  if (typeof task !== 'string') {
    throw new TypeError(
      "map: the second argument must be the name of a task in your worker's serve({ … }); code is never sent",
    )
  }

  if (task.length > NAME_LENGTH_MAX) {
    throw new TypeError(`map: the name of a task may have at most ${NAME_LENGTH_MAX} characters`)
  }
}

function encodeInputs(values: readonly unknown[]): Uint8Array[] {
  const inputs = Array.from(values, (value, i) => encodeCbor([value], `map: inputs[${i}]`))

  const oversizedIndex = inputs.findIndex(({ length }) => length > DATA_BYTES_MAX)
  if (oversizedIndex >= 0) {
    const problem = `map: inputs[${oversizedIndex}] is larger than ${DATA_BYTES_MAX} bytes`
    throw new WaypostError('too-large', problem, { hint: 'Split it into several tasks.' })
  }

  return inputs
}

/** Treats a result that is not valid CBOR as an error thrown by the task. */
function replaceInvalidResult(frame: Frame<'result'>): Frame<'result'> {
  if (unlessMalformed(() => decodeCbor(frame.data)) !== undefined) {
    return frame
  }

  return {
    ...frame,
    status: 'threw',
    data: encodeCbor(['a peer returned an invalid result'], 'message'),
  }
}
