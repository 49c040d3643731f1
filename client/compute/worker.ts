// `waypost/compute/worker`: runs tasks inside a Web Worker. Peers name a task and send its input, never code.

import { DATA_BYTES_MAX } from '../../protocol/compute/limits.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'

/** `run` is declared as a method, because TypeScript then allows implementations with a narrower input type. */
interface Task {
  run(input: unknown): unknown
}

/** Task functions by name. Their inputs come from other peers, so validate them. */
export type Tasks = Readonly<Record<string, Task['run']>>

/**
 * Offers these tasks to the peers in the room. Call it once, in the worker's script.
 *
 * @example
 * serve({ square: (x) => x * x })
 */
export function serve(tasks: Tasks): void {
  if (typeof document !== 'undefined' || typeof postMessage !== 'function')
    throw new TypeError('serve: call it in a Web Worker, and pass that worker to openCompute')
  if (typeof tasks !== 'object' || Object.values(tasks ?? [0]).some((task) => typeof task !== 'function'))
    throw new TypeError('serve: expected an object of functions, as in serve({ square: (x) => x * x })')
  addEventListener('message', async ({ data: request }) => {
    if (request?.waypost !== 'task') return
    try {
      const result = await tasks[request.name]?.(decodeCbor(request.data)[0])
      const data = encodeCbor([result], 'the result')
      if (data.length > DATA_BYTES_MAX)
        throw new RangeError(`the result is larger than ${DATA_BYTES_MAX} bytes`)
      postMessage({ waypost: 'done', data }, { transfer: [data.buffer] })
    } catch (error) {
      postMessage({ waypost: 'threw', message: String(error), stack: (error as Error | undefined)?.stack })
    }
  })
  postMessage({ waypost: 'serving', names: Object.keys(tasks) })
}
