// `waypost/compute/worker`: runs tasks inside a Web Worker or a Node worker thread.
// Peers name a task and send its input, never code.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { DATA_BYTES_MAX } from '../../../protocol/features/compute/limits.ts'
import type { TaskRequest, WorkerMessage } from './worker-messages.ts'

/**
 * `run` is declared as a method, because TypeScript then allows implementations with a narrower
 * input type.
 */
interface Task {
  /** Computes the result for one input. */
  run(input: unknown): unknown
}

/** Task functions by name. Their inputs come from other peers, so validate them. */
export type Tasks = Readonly<Record<string, Task['run']>>

/** The worker's end of its channel to the main thread. */
type Port = Pick<MessagePort, 'addEventListener' | 'postMessage'>

/**
 * Returns undefined on a main thread. Node's module is looked up at run time, so that bundlers see
 * no import of it.
 */
function parentPort(): Port | undefined {
  const { process } = globalThis as { process?: { getBuiltinModule?(name: string): unknown } }
  const threads = process?.getBuiltinModule?.('worker_threads') as
    | { parentPort: Port | null }
    | undefined
  const isWebWorker = typeof document === 'undefined' && typeof postMessage === 'function'

  return isWebWorker ? (globalThis as unknown as Port) : (threads?.parentPort ?? undefined)
}

/**
 * Offers these tasks to the peers in the room. Call it once, in the worker's script. The same
 * script works in browsers and in Node.
 *
 * @example
 * serve({ square: (x: number) => x * x })
 */
export function serve(tasks: Tasks): void {
  const port = parentPort()
  if (port === undefined) {
    throw new TypeError(
      'serve: call it in a Web Worker or a worker thread, and pass that worker to openCompute',
    )
  }

  const isObject = typeof tasks === 'object' && tasks !== null
  if (!isObject || Object.values(tasks).some((task) => typeof task !== 'function')) {
    throw new TypeError(
      'serve: expected an object of functions, as in serve({ square: (x) => x * x })',
    )
  }

  const post = (message: WorkerMessage, transfer: Transferable[] = []) =>
    port.postMessage(message, transfer)

  port.addEventListener('message', async ({ data: request }) => {
    if (!isTaskRequest(request)) {
      return
    }

    try {
      const data = await runTask(tasks, request)
      post({ waypost: 'done', data }, [data.buffer])
    } catch (error) {
      const stack = (error as Error | undefined)?.stack
      post({ waypost: 'threw', message: String(error), stack })
    }
  })

  post({ waypost: 'serving', names: Object.keys(tasks) })
}

/** The application may post messages of its own to the same worker. */
function isTaskRequest(message: Partial<TaskRequest> | undefined): message is TaskRequest {
  return message?.waypost === 'task'
}

/** Resolves to the encoded result. */
async function runTask(tasks: Tasks, { name, data }: TaskRequest) {
  // Peers choose the name, so it must not reach inherited methods such as `toString`.
  if (!Object.hasOwn(tasks, name)) {
    throw new RangeError(`the worker does not serve '${name}'`)
  }

  // Our CBOR functions work on lists of values, and `label` names the list in their errors.
  const label = 'the result'
  const [input] = decodeCbor(data)
  const result = await tasks[name]?.(input)
  const encoded = encodeCbor([result], label)

  if (encoded.length > DATA_BYTES_MAX) {
    throw new RangeError(`${label} is larger than ${DATA_BYTES_MAX} bytes`)
  }

  return encoded
}
