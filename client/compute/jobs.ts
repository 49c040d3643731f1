// Implements `compute.map` by hosting one job machine (protocol/compute/tasks) per call.

import { type Frame, TRACE_ID_BYTES } from '../../protocol/compute/frames.ts'
import { DATA_BYTES_MAX, PEERS_MAX, STUCK_MS } from '../../protocol/compute/limits.ts'
import { Job, type JobEffect, type JobInput } from '../../protocol/compute/tasks/machine.ts'
import { unlessMalformed } from '../../protocol/core/base/basic-codecs.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { randomU32 } from '../../protocol/core/base/machine-interface.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import {
  checkOptions,
  type FeatureHost,
  MachineRunner,
  nowMs,
  type Resource,
  type Storage,
  within,
} from '../core/index.ts'
import type { ComputeEvents, ComputePeer, MapOptions } from './api.ts'
import { checkCount, hashOf } from './calls.ts'
import type { Peers } from './peers.ts'

/** Results of an unfinished job are deleted after a week. */
const JOB_RETENTION_MS = 7 * 24 * 3_600_000

/**
 * Saves the results of an unfinished job on this device, so that `map` can resume after a reload.
 */
class SavedResults {
  readonly #storage: Storage
  readonly #id: string
  #changes = new Map<string, Uint8Array | undefined>()
  readonly #commits = new SerialQueue()
  /** The commit that includes the latest change. */
  #writing: Promise<void> = Promise.resolve()

  private constructor(storage: Storage, id: string) {
    this.#storage = storage
    this.#id = id
  }

  /**
   * Opens a job's results and deletes expired jobs. The job's id is a hash that includes the task
   * and its inputs, so a call with different inputs starts afresh.
   */
  static async open(
    host: FeatureHost,
    call: readonly unknown[],
    inputs: readonly Uint8Array[],
  ): Promise<SavedResults> {
    const { storage } = host
    const id = `job-${await hashOf(host, utf8(JSON.stringify(call)), encodeCbor(inputs, 'inputs'))}`

    for (const [key, value] of await storage.list('jobs/')) {
      if (Date.now() - Number(decodeCbor(value)[0]) > JOB_RETENTION_MS) {
        await new SavedResults(storage, key.slice('jobs/'.length)).delete()
      }
    }

    await storage.commit(new Map([[`jobs/${id}`, encodeCbor([Date.now()], 'time')]]))
    return new SavedResults(storage, id)
  }

  async list(): Promise<Map<number, Uint8Array>> {
    const entries = await this.#storage.list(`results/${this.#id}/`)
    return new Map(entries.map(([key, data]) => [Number(key.split('/')[2]), data]))
  }

  /**
   * Resolves once the change is on disk. Changes made during a commit are batched into the next
   * one.
   */
  set(index: number, data: Uint8Array | undefined): Promise<void> {
    if (this.#changes.size === 0) {
      this.#writing = this.#commits.run(() => {
        const changes = this.#changes
        this.#changes = new Map()
        return this.#storage.commit(changes)
      })
    }

    this.#changes.set(`results/${this.#id}/${index}`, data)
    return this.#writing
  }

  async delete(): Promise<void> {
    await this.#writing
    const keys = (await this.#storage.list(`results/${this.#id}/`)).map(([key]) => key)
    await this.#storage.commit(
      new Map([...keys, `jobs/${this.#id}`].map((key) => [key, undefined])),
    )
  }
}

const NAME_LENGTH_MAX = 200

interface Call<Result> extends MapOptions<Result> {
  readonly task: string
  readonly copies: number
  readonly inputs: readonly Uint8Array[]
  readonly signal: AbortSignal
}

export class Jobs {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #listeners: Resource<ComputeEvents>
  readonly #running = new Map<number, MachineRunner<JobInput, JobEffect>>()

  constructor(host: FeatureHost, peers: Peers, listeners: Resource<ComputeEvents>) {
    this.#host = host
    this.#peers = peers
    this.#listeners = listeners
    peers.onChange(() => {
      for (const runner of this.#running.values()) {
        runner.dispatch(this.#workers())
      }
    })

    peers.onFrame((from, frame) => {
      if (frame.kind === 'result') {
        this.#running.get(frame.job)?.dispatch({ kind: 'frame', from, frame: checked(frame) })
      }

      if (frame.kind === 'heartbeat') {
        for (const runner of this.#running.values()) {
          runner.dispatch({ kind: 'frame', from, frame })
        }
      }
    })
  }

  async map<Result>(
    values: readonly unknown[],
    task: string,
    options: MapOptions<Result> = {},
  ): Promise<Result[]> {
    checkOptions('map', options, ['copies', 'job', 'onProgress', 'onResult', 'timeoutMs', 'signal'])

    const { copies = 2, job } = options
    if (!Array.isArray(values)) {
      throw new TypeError('map: the first argument must be an array, with one input for each task')
    }

    if (typeof task !== 'string' || task.length > NAME_LENGTH_MAX) {
      throw new TypeError(
        "map: the second argument must be the name of a task in your worker's serve({ … }); code is never sent",
      )
    }

    checkCount('map: copies', copies, PEERS_MAX)

    if (job !== undefined && typeof job !== 'string') {
      throw new TypeError('map: job must be a string')
    }

    if (job !== undefined && !this.#host.self.isPersistent) {
      throw new TypeError(
        "map: `job` needs a persistent identity to save its results; use connect(edge, { identity: 'me' })",
      )
    }

    const inputs = Array.from(values, (value, i) => encodeCbor([value], `map: inputs[${i}]`))
    const large = inputs.findIndex(({ length }) => length > DATA_BYTES_MAX)
    if (large >= 0) {
      throw new WaypostError(
        'too-large',
        `map: inputs[${large}] is larger than ${DATA_BYTES_MAX} bytes`,
        {
          hint: 'Split it into several tasks.',
        },
      )
    }

    let resultAtMs = 0
    const onResult: MapOptions<Result>['onResult'] = (result, info) => {
      resultAtMs = nowMs()
      options.onResult?.(result, info)
    }

    return within(
      'map',
      { ...options, closed: this.#peers.closed, progressAtMs: () => resultAtMs },
      async (signal) => {
        const saved =
          job === undefined
            ? undefined
            : await SavedResults.open(this.#host, [job, task, copies], inputs)
        const results = await this.#run(
          { ...options, task, copies, inputs, signal, onResult },
          saved,
        )
        await saved?.delete()

        return results
      },
    )
  }

  async #run<Result>(call: Call<Result>, saved: SavedResults | undefined): Promise<Result[]> {
    const { task, inputs, copies, signal, onResult, onProgress } = call
    const peers = this.#peers
    const results = new Map<number, Result>()
    const take = (index: number, data: Uint8Array, from: ComputePeer | undefined) => {
      results.set(index, decodeCbor(data)[0] as Result)
      onResult?.(results.get(index) as Result, { index, from })
    }

    for (const [index, data] of (await saved?.list()) ?? []) {
      take(index, data, undefined)
    }

    signal.throwIfAborted()
    onProgress?.(inputs.length === 0 ? 1 : results.size / inputs.length)

    const job = randomU32(Math.random)
    const { promise, resolve, reject } = Promise.withResolvers<void>()

    /**
     * The peers that were assigned tasks. We remember them because they may have left by the time
     * their results are verified.
     */
    const assignees = new Map<string, ComputePeer | undefined>()

    // Report progress only after saving, so that it never counts results that a reload would lose.
    const record = (index: number, data?: Uint8Array) => {
      const fraction = results.size / inputs.length
      const written = saved?.set(index, data) ?? Promise.resolve()
      written.then(() => signal.aborted || onProgress?.(fraction)).catch(reject)
    }

    const perform = (effect: JobEffect) => {
      if (effect.kind === 'resolve') {
        return resolve()
      }

      const { index } = effect
      switch (effect.kind) {
        case 'assign':
          assignees.set(effect.peer, peers.infoOf(effect.peer))
          return peers.send(effect.peer, taskFrame(call, job, index))

        case 'accept':
          take(index, effect.data, assignees.get(effect.peer))
          return record(index, effect.data)

        case 'revoke':
          results.delete(index)
          return record(index)

        case 'distrust':
          peers.send(effect.peer, { kind: 'drop', job })
          this.#listeners.emit('mismatch', {
            from: assignees.get(effect.peer) as ComputePeer,
            task,
            index,
          })
          return

        case 'reject':
          return reject(errorOf(effect, task, copies))
      }
    }

    const tasks = [...inputs.keys()].filter((index) => !results.has(index))
    const runner = new MachineRunner(new Job({ self: peers.self, tasks, copies }), (effect) => {
      try {
        perform(effect)
      } catch (error) {
        reject(error) // One of the application's callbacks threw.
      }
    })

    signal.addEventListener('abort', () => reject(signal.reason))
    this.#running.set(job, runner)
    runner.dispatch(this.#workers())

    try {
      await promise
      return inputs.map((_, index) => results.get(index) as Result)
    } finally {
      runner.stop()
      this.#running.delete(job)

      for (const peer of assignees.keys()) {
        peers.send(peer, { kind: 'drop', job })
      }
    }
  }

  #workers(): JobInput {
    const { self, workers, list } = this.#peers
    const others = list.map((peer) => [peer.connectionId, peer.workers] as const)
    return { kind: 'peers', workers: new Map([[self, workers], ...others]) }
  }
}

function taskFrame(
  { task, inputs }: Pick<Call<unknown>, 'task' | 'inputs'>,
  job: number,
  index: number,
): Frame<'task'> {
  const traceId = crypto.getRandomValues(new Uint8Array(TRACE_ID_BYTES))
  return { kind: 'task', job, index, traceId, name: task, data: inputs[index] as Uint8Array }
}

/** Treats a result that is not valid CBOR as an error thrown by the task. */
function checked(frame: Frame<'result'>): Frame<'result'> {
  if (unlessMalformed(() => decodeCbor(frame.data)) !== undefined) {
    return frame
  }

  return {
    ...frame,
    status: 'threw',
    data: encodeCbor(['a peer returned an invalid result'], 'message'),
  }
}

function errorOf(
  { why, index, message }: JobEffect & { kind: 'reject' },
  task: string,
  copies: number,
): Error {
  const [text] = message === undefined ? [] : decodeCbor(message)
  const reason = typeof text === 'string' ? text.slice(0, 1_000) : 'no reason'

  switch (why) {
    case 'threw':
      return new Error(`map: the task '${task}' failed for inputs[${index}]: ${reason}`)

    case 'declined':
      return new WaypostError('declined', `map: cannot run the task '${task}': ${reason}`, {
        hint: "Check the name, and that the worker has { type: 'module' } and calls serve({ … }).",
      })

    case 'disputed':
      return new WaypostError(
        'unverified',
        `map: peers return different results for inputs[${index}]`,
        {
          hint: 'Pass a `worker`, so that this page can decide. A task with random results needs `copies: 1`.',
        },
      )

    case 'too-few-peers':
      return new WaypostError(
        'peer-unreachable',
        `map: each task needs ${copies} peer${copies === 1 ? '' : 's'} with workers, but too few responded within ${STUCK_MS / 1_000} s`,
        { hint: 'Pass a `worker` to openCompute, open more pages, or lower `copies`.' },
      )
  }
}
