// Runs one call of `compute.map`, a *job* with one *task* for each input. The job machine
// (protocol/features/compute/tasks) assigns the tasks to peers, and compares the results of the
// peers that run the same task. This class sends the tasks, collects the accepted results, and
// reports the progress.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { randomU32 } from '../../../protocol/core/base/machine-interface.ts'
import { type Frame, TRACE_ID_BYTES } from '../../../protocol/features/compute/frames.ts'
import { JOB_IDLE_MS_MAX } from '../../../protocol/features/compute/limits.ts'
import { Job } from '../../../protocol/features/compute/tasks/machine.ts'
import type {
  JobEffect,
  JobFailure,
  JobInput,
} from '../../../protocol/features/compute/tasks/types.ts'
import { MachineRunner, type Resource } from '../../host/index.ts'
import type { ComputeEvents, ComputePeer, MapOptions } from './api.ts'
import type { Peers } from './peers.ts'
import type { SavedResults } from './saved-results.ts'

/** A longer error message from a peer is cut off. */
const REASON_LENGTH_MAX = 1_000

/** The checked arguments of `map`. The inputs are encoded as CBOR. */
export interface JobCall extends MapOptions {
  /** The name of the function that the workers run for each input. */
  readonly taskName: string
  /** How many peers must run each task and agree on its result. */
  readonly copies: number
  readonly inputs: readonly Uint8Array[]
  readonly signal: AbortSignal
  /** Called for each accepted result, so that a job that makes progress does not time out. */
  onResult(): void
}

export class RunningJob<Result> {
  /** Identifies the job in frames. */
  readonly id = randomU32(Math.random)
  readonly #peers: Peers
  readonly #resource: Resource<ComputeEvents>
  readonly #call: JobCall
  readonly #saved: SavedResults | undefined
  /** The accepted results, by the index of their input. */
  readonly #results = new Map<number, Result>()
  /**
   * The peers that were assigned tasks. We remember them because they may have left by the time
   * their results are verified. The value is undefined for this client itself.
   */
  readonly #assignees = new Map<string, ComputePeer | undefined>()
  readonly #finished = Promise.withResolvers<void>()
  #runner: MachineRunner<JobInput, JobEffect> | undefined

  constructor(
    peers: Peers,
    resource: Resource<ComputeEvents>,
    call: JobCall,
    saved: SavedResults | undefined,
  ) {
    this.#peers = peers
    this.#resource = resource
    this.#call = call
    this.#saved = saved
  }

  /** Runs the tasks that are not among `savedResults`, and resolves to all results in order. */
  async run(savedResults: ReadonlyMap<number, Uint8Array>): Promise<Result[]> {
    const { inputs, copies, signal, onProgress } = this.#call

    for (const [index, data] of savedResults) {
      this.#addResult(index, data)
    }

    // The application can abort from within its callback.
    signal.throwIfAborted()
    onProgress?.(inputs.length === 0 ? 1 : this.#results.size / inputs.length)
    signal.throwIfAborted()

    const taskIndexes = [...inputs.keys()].filter((index) => !this.#results.has(index))
    const machine = new Job({ self: this.#peers.self, taskIndexes, copies })
    this.#runner = new MachineRunner(machine, (effect) => {
      try {
        this.#perform(effect)
      } catch (error) {
        this.#finished.reject(error) // A result could not be decoded or sent.
      }
    })

    signal.addEventListener('abort', () => this.#finished.reject(signal.reason))
    this.updateWorkers()

    try {
      await this.#finished.promise
      return inputs.map((_, index) => this.#results.get(index) as Result)
    } finally {
      this.#runner.stop()

      // Peers may still be running duplicates of our tasks.
      for (const peer of this.#assignees.keys()) {
        this.#cancelTasksAt(peer)
      }
    }
  }

  /** Tells the machine how many workers each peer has now. */
  updateWorkers(): void {
    const { self, workers, list } = this.#peers
    const others = list.map((peer) => [peer.connectionId, peer.workers] as const)

    this.#runner?.dispatch({ kind: 'peers', workers: new Map([[self, workers], ...others]) })
  }

  receive(from: string, frame: Frame<'result' | 'heartbeat'>): void {
    this.#runner?.dispatch({ kind: 'frame', from, frame })
  }

  #perform(effect: JobEffect): void {
    const { taskName, copies } = this.#call
    switch (effect.kind) {
      case 'assign':
        return this.#assign(effect.peer, effect.index)

      case 'accept':
        this.#addResult(effect.index, effect.data)
        return this.#reportProgressAfter(this.#saved?.save(effect.index, effect.data))

      // The machine no longer trusts a result that it had accepted.
      case 'revoke':
        this.#results.delete(effect.index)
        return this.#reportProgressAfter(this.#saved?.remove(effect.index))

      // Another peer has returned a wrong result. The machine never distrusts this client.
      case 'distrust': {
        const from = this.#assignees.get(effect.peer) as ComputePeer
        this.#cancelTasksAt(effect.peer)
        this.#resource.emit('mismatch', { from, task: taskName, index: effect.index })
        return
      }

      case 'resolve':
        return this.#finished.resolve()

      case 'reject':
        return this.#finished.reject(jobError(effect, taskName, copies))
    }
  }

  #assign(peer: string, index: number): void {
    this.#assignees.set(peer, this.#peers.findPeer(peer))
    this.#peers.send(peer, {
      kind: 'task',
      job: this.id,
      index,
      traceId: crypto.getRandomValues(new Uint8Array(TRACE_ID_BYTES)),
      name: this.#call.taskName,
      data: this.#call.inputs[index] as Uint8Array,
    })
  }

  #cancelTasksAt(peer: string): void {
    this.#peers.send(peer, { kind: 'cancelJob', job: this.id })
  }

  #addResult(index: number, data: Uint8Array): void {
    this.#results.set(index, decodeCbor(data)[0] as Result)
    this.#call.onResult()
  }

  /** Waits for the change to be saved, so that progress never counts what a reload would lose. */
  #reportProgressAfter(saving: Promise<void> = Promise.resolve()): void {
    const { inputs, signal, onProgress } = this.#call
    const fraction = this.#results.size / inputs.length

    saving
      .then(() => (signal.aborted ? undefined : onProgress?.(fraction)))
      .catch(this.#finished.reject)
  }
}

function jobError({ why, index, message }: JobFailure, taskName: string, copies: number): Error {
  const [text] = message === undefined ? [] : decodeCbor(message)
  const reason = typeof text === 'string' ? text.slice(0, REASON_LENGTH_MAX) : 'no reason'

  switch (why) {
    case 'threw':
      return new Error(`map: the task '${taskName}' failed for inputs[${index}]: ${reason}`)

    case 'declined':
      return new WaypostError('declined', `map: cannot run the task '${taskName}': ${reason}`, {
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
        `map: each task needs ${copies} peer${copies === 1 ? '' : 's'} with workers, but too few responded within ${JOB_IDLE_MS_MAX / 1_000} s`,
        { hint: 'Pass a `worker` to openCompute, open more pages, or lower `copies`.' },
      )
  }
}
