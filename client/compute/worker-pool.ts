// Runs our own tasks and those of other peers in Web Workers or Node worker threads, serving the
// peers round-robin.

import type { Frame } from '../../protocol/compute/frames.ts'
import { DATA_BYTES_MAX, HEARTBEAT_MS } from '../../protocol/compute/limits.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { type Alarm, nowMs, setAlarm } from '../core/index.ts'
import type { NodeWorker } from './api.ts'
import type { Peers } from './peers.ts'

/**
 * Maximum number and total size of the tasks that one peer may have queued here. Further tasks are
 * declined.
 */
const QUEUED_TASKS_MAX = 1_024
const QUEUED_BYTES_MAX = 2 * DATA_BYTES_MAX
/**
 * How long a peer's task may occupy a worker. After that, the worker is replaced and the task is
 * declined.
 */
const PEER_TASK_MS_MAX = 300_000
/** How long a worker has to load its script and call `serve` before its task is declined. */
const WORKER_START_MS = 20_000

type Task = Frame<'task'> & { readonly from: string }

/**
 * The messages that `serve` posts. The `waypost` field distinguishes them from the application's
 * own messages.
 */
type WorkerMessage =
  | { readonly waypost: 'serving'; readonly names: readonly string[] }
  | { readonly waypost: 'done'; readonly data: Uint8Array }
  | { readonly waypost: 'threw'; readonly message: string; readonly stack?: string }

interface Thread {
  readonly worker: Worker | NodeWorker
  /** Undefined until the worker has called `serve`. */
  names?: readonly string[]
  task?: Task | undefined
  timer?: ReturnType<typeof setTimeout>
}

export class WorkerPool {
  readonly #peers: Peers
  readonly #startWorker: () => Worker | NodeWorker
  readonly #size: number
  readonly #threads = new Set<Thread>()
  /** Each peer's queued tasks, in round-robin order. Empty queues are removed. */
  readonly #queues = new Map<string, Task[]>()
  #heartbeat: Alarm | undefined

  constructor(peers: Peers, startWorker: () => Worker | NodeWorker, size: number) {
    this.#peers = peers
    this.#startWorker = startWorker
    this.#size = size
    peers.onFrame((from, frame) => {
      if (frame.kind === 'task') {
        this.#enqueue({ ...frame, from })
      }

      if (frame.kind === 'drop') {
        this.#drop((task) => task.from === from && task.job === frame.job)
      }
    })

    peers.onChange((peer, isPresent) => isPresent || this.#drop(({ from }) => from === peer))
    peers.closed.addEventListener('abort', () => {
      this.#heartbeat?.cancel()
      for (const thread of this.#threads) {
        this.#terminate(thread)
      }
    })
  }

  #enqueue(task: Task): void {
    const queue = [...(this.#queues.get(task.from) ?? []), task]
    const bytes = queue.reduce((sum, { data }) => sum + data.length, 0)
    if (
      task.from !== this.#peers.self &&
      (queue.length > QUEUED_TASKS_MAX || bytes > QUEUED_BYTES_MAX)
    ) {
      return this.#answer(task, 'declined', 'too many of our tasks are already queued at a peer')
    }

    this.#queues.set(task.from, queue)
    this.#heartbeat ??= setAlarm(nowMs() + HEARTBEAT_MS, () => this.#beat())
    this.#next()
  }

  /** Cancels the matching tasks. A running task can only be stopped by terminating its worker. */
  #drop(isDropped: (task: Task) => boolean): void {
    for (const [peer, queue] of this.#queues) {
      const remaining = queue.filter((task) => !isDropped(task))
      if (remaining.length === 0) {
        this.#queues.delete(peer)
      } else {
        this.#queues.set(peer, remaining)
      }
    }

    for (const thread of this.#threads) {
      if (thread.task && isDropped(thread.task)) {
        this.#terminate(thread)
      }
    }

    this.#next()
  }

  #beat(): void {
    const running = [...this.#threads].flatMap(({ task }) => task?.from ?? [])
    const owners = new Set([...this.#queues.keys(), ...running])
    for (const owner of owners) {
      this.#peers.send(owner, { kind: 'heartbeat' })
    }

    this.#heartbeat =
      owners.size === 0 ? undefined : setAlarm(nowMs() + HEARTBEAT_MS, () => this.#beat())
  }

  /** Assigns waiting tasks to idle workers, and starts workers up to the limit. */
  #next(): void {
    for (const [peer, queue] of this.#queues) {
      const idle = [...this.#threads].find(({ task }) => task === undefined)
      if (idle === undefined && this.#threads.size >= this.#size) {
        return
      }

      const task = queue.shift() as Task
      this.#queues.delete(peer)

      if (queue.length > 0) {
        this.#queues.set(peer, queue)
      }

      try {
        const thread = idle ?? this.#start()
        thread.task = task
        this.#run(thread)
      } catch (error) {
        this.#answer(task, 'declined', `the worker did not start: ${error}`)
      }
    }
  }

  #start(): Thread {
    const worker = this.#startWorker()
    const thread: Thread = { worker }
    const onFailure = (cause: string) => {
      // A worker thread also reports its exit after we have terminated it.
      if (this.#threads.has(thread)) {
        this.#fail(thread, thread.names ? 'threw' : 'declined', `the worker failed: ${cause}`)
      }
    }

    listen(worker, onFailure, (message) => {
      if (message?.waypost === undefined || !this.#threads.has(thread)) {
        return
      }

      if (message.waypost === 'done') {
        this.#finish(thread, 'done', message.data)
      } else if (message.waypost === 'threw') {
        // Stack traces are not sent to peers, because they reveal this page's file paths.
        const stack = thread.task?.from === this.#peers.self ? (message.stack ?? '') : ''
        const text = stack.startsWith(message.message) ? stack : `${message.message}\n${stack}`
        this.#finish(thread, 'threw', text.trim())
      } else if (thread.names === undefined) {
        thread.names = message.names
        this.#run(thread)
      }

      this.#next()
    })

    thread.timer = setTimeout(
      () => this.#fail(thread, 'declined', 'the worker did not call serve()'),
      WORKER_START_MS,
    )
    this.#threads.add(thread)

    return thread
  }

  #run(thread: Thread): void {
    const { worker, names, task } = thread
    if (names === undefined || task === undefined) {
      return
    }

    clearTimeout(thread.timer)

    if (!names.includes(task.name)) {
      return this.#finish(
        thread,
        'declined',
        `the worker serves only ${names.map((name) => `'${name}'`).join(', ')}`,
      )
    }

    worker.postMessage({ waypost: 'task', name: task.name, data: task.data })

    if (task.from === this.#peers.self) {
      return
    }

    const problem = `a peer stopped the task after ${PEER_TASK_MS_MAX / 1_000} s`
    thread.timer = setTimeout(() => this.#fail(thread, 'declined', problem), PEER_TASK_MS_MAX)
  }

  #fail(thread: Thread, status: 'threw' | 'declined', message: string): void {
    this.#terminate(thread)
    this.#finish(thread, status, message)
    this.#next()
  }

  #finish(thread: Thread, status: Frame<'result'>['status'], result: Uint8Array | string): void {
    clearTimeout(thread.timer)

    if (thread.task !== undefined) {
      this.#answer(thread.task, status, result)
    }

    thread.task = undefined
  }

  #terminate(thread: Thread): void {
    clearTimeout(thread.timer)
    thread.worker.terminate()
    this.#threads.delete(thread)
  }

  #answer(
    { from, job, index }: Task,
    status: Frame<'result'>['status'],
    result: Uint8Array | string,
  ): void {
    const data =
      typeof result === 'string'
        ? encodeCbor([result.slice(0, 1_000).toWellFormed()], 'message')
        : result
    this.#peers.send(from, { kind: 'result', job, index, status, data })
  }
}

/** Subscribes to the events of either kind of worker. */
function listen(
  worker: Worker | NodeWorker,
  onFailure: (cause: string) => void,
  onMessage: (message: WorkerMessage | undefined) => void,
): void {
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
