// `waypost/compute`: lets the pages in a room average vectors, distribute tasks and store checkpoints.

import { WORKERS_MAX } from '../../protocol/compute/limits.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { yieldToChat } from '../connections/index.ts'
import { accessOf, checkOptions, hostOf, Listeners, type Room } from '../core/index.ts'
import type { Compute, ComputeEvents, ComputeOptions } from './api.ts'
import { Averages } from './averages.ts'
import { checkCount } from './calls.ts'
import { Checkpoints } from './checkpoints.ts'
import { Jobs } from './jobs.ts'
import { Peers } from './peers.ts'
import { WorkerPool } from './worker-pool.ts'

export type {
  AverageOptions,
  Compute,
  ComputeEvents,
  ComputeOptions,
  ComputePeer,
  MapOptions,
  ResultInfo,
  Round,
} from './api.ts'

/**
 * Opens compute in a room, and resolves once the client knows which other members have opened it too. Compute closes when the room closes.
 *
 * @example
 * const compute = await openCompute(room, { worker: () => new Worker('tasks.js', { type: 'module' }) })
 */
export async function openCompute<Presence extends object>(
  room: Room<Presence>,
  options: ComputeOptions = {},
): Promise<Compute> {
  const access = accessOf(room, 'openCompute')
  checkOptions('openCompute', options, ['worker', 'workers'])
  const cores = globalThis.navigator?.hardwareConcurrency ?? 2
  const { worker, workers = Math.min(WORKERS_MAX, Math.ceil(cores / 2)) } = options
  if (worker !== undefined && typeof worker !== 'function')
    throw new TypeError('openCompute: worker must be a function, as in { worker: () => new Worker(…) }')
  checkCount('openCompute: workers', workers, WORKERS_MAX)
  if (room.state === 'closed') throw new WaypostError('closed', `the room '${room.name}' is closed`)

  const host = hostOf(access.waypost, 'compute')
  const peers = new Peers(host, room, access, worker === undefined ? 0 : workers)
  yieldToChat(access.waypost, peers.closed)
  const listeners = new Listeners<ComputeEvents>('compute', ['round', 'peers', 'mismatch'])
  const averages = new Averages(host, peers, listeners)
  const jobs = new Jobs(host, peers, listeners)
  const checkpoints = new Checkpoints(host, peers, access.waypost)
  if (worker !== undefined) new WorkerPool(peers, worker, workers)
  peers.onChange(() => listeners.emit('peers', peers.list))
  await peers.greet()

  const close = () => peers.close()
  return {
    get peers() {
      return peers.list
    },
    average: (vector, options) => averages.average(vector, options),
    map: (inputs, task, options) => jobs.map(inputs, task, options),
    save: (vector, options) => checkpoints.save(vector, options),
    load: (cid, options) => checkpoints.load(cid, options),
    on: (event, listener) => listeners.add(event, listener),
    close,
    [Symbol.asyncDispose]: close,
  }
}
