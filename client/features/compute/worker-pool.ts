// Runs our own tasks and those of other peers in Web Workers or Node worker threads.
// protocol/features/compute/worker-scheduler.ts decides which worker runs which task.

import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import {
  type ReceivedTask,
  type SchedulerEffect,
  type SchedulerInput,
  type TaskOutcome,
  WorkerScheduler,
} from '../../../protocol/features/compute/worker-scheduler.ts'
import { MachineRunner } from '../../host/index.ts'
import type { NodeWorker } from './api.ts'
import type { Peers } from './peers.ts'
import type { TaskRequest, WorkerMessage } from './worker-messages.ts'

const ERROR_LENGTH_MAX = 1_000

interface Thread {
  readonly worker: Worker | NodeWorker
  /**
   * True if the current task is our own. Only then does an error include its stack trace, which
   * would reveal this page's file paths to another peer.
   */
  isRunningOurTask: boolean
}

export class WorkerPool {
  readonly #peers: Peers
  readonly #createWorker: () => Worker | NodeWorker
  readonly #runner: MachineRunner<SchedulerInput, SchedulerEffect>
  /** The running workers, keyed by the number that the scheduler gave each of them. */
  readonly #threads = new Map<number, Thread>()

  constructor(peers: Peers, createWorker: () => Worker | NodeWorker, workersMax: number) {
    this.#peers = peers
    this.#createWorker = createWorker

    const scheduler = new WorkerScheduler({ self: peers.self, workersMax })
    this.#runner = new MachineRunner(scheduler, (effect) => this.#perform(effect))

    peers.onFrame((from, frame) => {
      if (frame.kind === 'task') {
        this.#runner.dispatch({ kind: 'task', task: { ...frame, from } })
      } else if (frame.kind === 'cancelJob') {
        this.#runner.dispatch({ kind: 'cancel', from, job: frame.job })
      }
    })

    peers.onChange((from, isPresent) => {
      if (!isPresent) {
        this.#runner.dispatch({ kind: 'cancel', from })
      }
    })

    peers.closeSignal.addEventListener('abort', () => this.#runner.dispatch({ kind: 'close' }))
  }

  #perform(effect: SchedulerEffect): void {
    switch (effect.kind) {
      case 'start':
        return this.#start(effect.worker)

      case 'run':
        return this.#run(effect.worker, effect.task)

      case 'terminate':
        this.#threads.get(effect.worker)?.worker.terminate()
        this.#threads.delete(effect.worker)
        return

      case 'answer':
        return this.#answer(effect.task, effect.outcome)

      case 'heartbeat':
        return this.#peers.send(effect.to, { kind: 'heartbeat' })
    }
  }

  #start(id: number): void {
    const reportCrash = (message: string) =>
      this.#runner.dispatch({ kind: 'crashed', worker: id, message })

    try {
      const worker = this.#createWorker()
      listen(
        worker,
        (cause) => reportCrash(`the worker failed: ${cause}`),
        (message) => this.#receive(id, message),
      )
      this.#threads.set(id, { worker, isRunningOurTask: false })
    } catch (error) {
      reportCrash(`the worker did not start: ${error}`)
    }
  }

  #run(id: number, { from, name, data }: ReceivedTask): void {
    const thread = this.#threads.get(id) as Thread
    thread.isRunningOurTask = from === this.#peers.self
    thread.worker.postMessage({ waypost: 'task', name, data } satisfies TaskRequest)
  }

  #receive(id: number, message: WorkerMessage | undefined): void {
    const reportOutcome = (outcome: TaskOutcome) =>
      this.#runner.dispatch({ kind: 'finished', worker: id, outcome })

    switch (message?.waypost) {
      case 'serving':
        return this.#runner.dispatch({ kind: 'serving', worker: id, names: message.names })

      case 'done':
        return reportOutcome({ status: 'done', result: message.data })

      case 'threw': {
        const stack = this.#threads.get(id)?.isRunningOurTask ? (message.stack ?? '') : ''
        // Some engines begin a stack trace with the error's message, and others do not.
        const text = stack.startsWith(message.message) ? stack : `${message.message}\n${stack}`
        return reportOutcome({ status: 'threw', result: text.trim() })
      }
    }
  }

  #answer({ from, job, index }: ReceivedTask, { status, result }: TaskOutcome): void {
    const data = typeof result === 'string' ? encodeError(result) : result
    this.#peers.send(from, { kind: 'result', job, index, status, data })
  }
}

function encodeError(message: string): Uint8Array {
  return encodeCbor([message.slice(0, ERROR_LENGTH_MAX).toWellFormed()], 'message')
}

/** Subscribes to the events of either kind of worker. */
function listen(
  worker: Worker | NodeWorker,
  onFailure: (cause: string) => void,
  onMessage: (message: WorkerMessage | undefined) => void,
): void {
  // Only Node's worker threads have an `on` method.
  if ('on' in worker) {
    worker.on('error', (error) => onFailure(String(error)))
    worker.on('exit', (code) => onFailure(`it exited with code ${code}`))
    worker.on('message', (message) => onMessage(message as WorkerMessage | undefined))
  } else {
    worker.addEventListener('error', ({ message = 'its script did not load' }) =>
      onFailure(message),
    )
    worker.addEventListener('message', ({ data }) => onMessage(data))
  }
}
