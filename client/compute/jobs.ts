// Implements `compute.map`. Each call is a *job*, with one *task* for each input. A job machine
// (protocol/compute/tasks) assigns the tasks to peers, and compares the results of the `copies`
// peers that run each task. This file sends the tasks, collects the results, and calls the
// application's callbacks. If the application names the job, the results are also saved, so that
// the job can resume after a reload.

import { type Frame, TRACE_ID_BYTES } from '../../protocol/compute/frames.ts'
import { DATA_BYTES_MAX, PEERS_MAX, STUCK_MS } from '../../protocol/compute/limits.ts'
import { Job } from '../../protocol/compute/tasks/machine.ts'
import type { JobEffect, JobInput } from '../../protocol/compute/tasks/types.ts'
import { unlessMalformed } from '../../protocol/core/base/basic-codecs.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { randomU32 } from '../../protocol/core/base/machine-interface.ts'
import {
  checkOptions,
  type FeatureHost,
  MachineRunner,
  nowMs,
  type Resource,
  within,
} from '../core/index.ts'
import type { ComputeEvents, ComputePeer, MapOptions } from './api.ts'
import { checkCount } from './calls.ts'
import type { Peers } from './peers.ts'
import { SavedResults } from './saved-results.ts'

const NAME_LENGTH_MAX = 200
/** A longer error message from a peer is cut off. */
const REASON_LENGTH_MAX = 1_000

interface Call<Result> extends MapOptions<Result> {
  readonly task: string
  readonly copies: number
  readonly inputs: readonly Uint8Array[]
  readonly signal: AbortSignal
}

export class Jobs {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #resource: Resource<ComputeEvents>
  readonly #running = new Map<number, MachineRunner<JobInput, JobEffect>>()

  constructor(host: FeatureHost, peers: Peers, resource: Resource<ComputeEvents>) {
    this.#host = host
    this.#peers = peers
    this.#resource = resource

    peers.onChange(() => {
      for (const runner of this.#running.values()) {
        runner.dispatch(this.#describeWorkers())
      }
    })

    peers.onFrame((from, frame) => {
      if (frame.kind === 'result') {
        const runner = this.#running.get(frame.job)
        runner?.dispatch({ kind: 'frame', from, frame: checkResult(frame) })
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

    const inputs = encodeInputs(values)

    // By default, the call times out only when results stop arriving.
    let resultAtMs = 0
    const onResult: MapOptions<Result>['onResult'] = (result, info) => {
      resultAtMs = nowMs()
      options.onResult?.(result, info)
    }

    const limits = { ...options, closed: this.#peers.closed, progressAtMs: () => resultAtMs }
    return within('map', limits, async (signal) => {
      let saved: SavedResults | undefined
      if (job !== undefined) {
        saved = await SavedResults.open(this.#host, [job, task, copies], inputs)
      }

      const call = { ...options, task, copies, inputs, signal, onResult }
      const results = await this.#run(call, saved)
      await saved?.delete()

      return results
    })
  }

  /** Runs the tasks that have no saved result, and resolves to all results in order. */
  async #run<Result>(call: Call<Result>, saved: SavedResults | undefined): Promise<Result[]> {
    const { task, inputs, copies, signal, onResult, onProgress } = call
    const peers = this.#peers
    const results = new Map<number, Result>()
    const addResult = (index: number, data: Uint8Array, from: ComputePeer | undefined) => {
      const result = decodeCbor(data)[0] as Result
      results.set(index, result)
      onResult?.(result, { index, from })
    }

    for (const [index, data] of (await saved?.list()) ?? []) {
      addResult(index, data, undefined)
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
    const saveAndReport = (index: number, data?: Uint8Array) => {
      const fraction = results.size / inputs.length
      const written = saved?.set(index, data) ?? Promise.resolve()
      written.then(() => (signal.aborted ? undefined : onProgress?.(fraction))).catch(reject)
    }

    const perform = (effect: JobEffect) => {
      if (effect.kind === 'resolve') {
        return resolve()
      }

      const { index } = effect
      switch (effect.kind) {
        case 'assign':
          assignees.set(effect.peer, peers.findPeer(effect.peer))
          return peers.send(effect.peer, taskFrame(call, job, index))

        case 'accept':
          addResult(index, effect.data, assignees.get(effect.peer))
          return saveAndReport(index, effect.data)

        // The machine no longer trusts a result that it had accepted.
        case 'revoke':
          results.delete(index)
          return saveAndReport(index)

        // The peer has returned a wrong result, so we cancel its other tasks for this job.
        case 'distrust': {
          const from = assignees.get(effect.peer) as ComputePeer
          peers.send(effect.peer, { kind: 'drop', job })
          this.#resource.emit('mismatch', { from, task, index })
          return
        }

        case 'reject':
          return reject(jobError(effect, task, copies))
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
    runner.dispatch(this.#describeWorkers())

    try {
      await promise
      return inputs.map((_, index) => results.get(index) as Result)
    } finally {
      runner.stop()
      this.#running.delete(job)

      // Peers may still be running duplicates of our tasks.
      for (const peer of assignees.keys()) {
        peers.send(peer, { kind: 'drop', job })
      }
    }
  }

  #describeWorkers(): JobInput {
    const { self, workers, list } = this.#peers
    const others = list.map((peer) => [peer.connectionId, peer.workers] as const)
    return { kind: 'peers', workers: new Map([[self, workers], ...others]) }
  }
}

function encodeInputs(values: readonly unknown[]): Uint8Array[] {
  const inputs = Array.from(values, (value, i) => encodeCbor([value], `map: inputs[${i}]`))

  const oversized = inputs.findIndex(({ length }) => length > DATA_BYTES_MAX)
  if (oversized >= 0) {
    const problem = `map: inputs[${oversized}] is larger than ${DATA_BYTES_MAX} bytes`
    throw new WaypostError('too-large', problem, { hint: 'Split it into several tasks.' })
  }

  return inputs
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
function checkResult(frame: Frame<'result'>): Frame<'result'> {
  if (unlessMalformed(() => decodeCbor(frame.data)) !== undefined) {
    return frame
  }

  return {
    ...frame,
    status: 'threw',
    data: encodeCbor(['a peer returned an invalid result'], 'message'),
  }
}

function jobError(
  { why, index, message }: JobEffect & { kind: 'reject' },
  task: string,
  copies: number,
): Error {
  const [text] = message === undefined ? [] : decodeCbor(message)
  const reason = typeof text === 'string' ? text.slice(0, REASON_LENGTH_MAX) : 'no reason'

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
