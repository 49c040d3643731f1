// `waypost/experimental/compute`: lets the peers in a room average vectors, distribute tasks and
// store checkpoints.

import { WORKERS_MAX } from '../../protocol/compute/limits.ts'
import { yieldToReliableMessages } from '../connections/index.ts'
import {
  checkOptions,
  getApplicationRoom,
  getFeatureHost,
  type Handle,
  openHandle,
  type Resource,
  type Room,
} from '../core/index.ts'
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
  NodeWorker,
  ResultInfo,
  Round,
} from './api.ts'

/**
 * Opens compute in a room, and resolves once the client knows which other members have opened it
 * too. Compute closes when the room closes.
 *
 * @example
 * const compute = await openCompute(room, {
 *   worker: () => new Worker('tasks.js', { type: 'module' }),
 * })
 */
export async function openCompute<Presence extends object>(
  room: Room<Presence>,
  options: ComputeOptions = {},
): Promise<Compute> {
  const access = getApplicationRoom(room, 'openCompute')
  const { worker, workers, clusters } = readOptions(options)
  const host = getFeatureHost(access.waypost, 'compute')

  const create = async (resource: Resource<ComputeEvents>) => {
    const peers = new Peers(host, access, worker === undefined ? 0 : workers)
    resource.onEnd = () => peers.close()
    // While compute is open, its large transfers must not delay the application's messages.
    yieldToReliableMessages(access.waypost, peers.closed)

    const averages = new Averages(host, peers, resource, clusters)
    const jobs = new Jobs(host, peers, resource)
    const checkpoints = new Checkpoints(host, peers)

    if (worker !== undefined) {
      // The pool subscribes to the peers' tasks, and stops when they close.
      new WorkerPool(peers, worker, workers)
    }

    peers.onChange(() => resource.emit('peers', peers.list))
    await peers.greet()
    return { resource, peers, averages, jobs, checkpoints }
  }

  return openHandle(host, {
    title: `compute in '${room.name}'`,
    key: room.name,
    events: ['round', 'peers', 'mismatch'],
    limits: options,
    settings: { worker, workers: options.workers, clusters: options.clusters },
    parent: room,
    create,
    api: ({ resource, peers, averages, jobs, checkpoints }, handle) => {
      const followRoom = () => {
        if (room.state !== 'closed') {
          resource.setState(room.state)
        }

        if (!peers.closed.aborted) {
          peers.update()
        }
      }

      for (const event of ['join', 'leave', 'state'] as const) {
        handle.addCleanup(room.on(event, followRoom))
      }

      followRoom()

      const api: Omit<Compute, keyof Handle> = {
        get peers() {
          return peers.list
        },
        average: (vector, options) =>
          handle.guard('average', options, (guarded) => averages.average(vector, guarded)),
        map: (inputs, task, options) =>
          handle.guard('map', options, (guarded) => jobs.map(inputs, task, guarded)),
        save: (vector, options) =>
          handle.guard('save', options, (guarded) => checkpoints.save(vector, guarded)),
        load: (cid, options) =>
          handle.guard('load', options, (guarded) => checkpoints.load(cid, guarded)),
      }

      return api
    },
  })
}

/** Validates the options, and fills in their defaults. */
function readOptions(options: ComputeOptions) {
  checkOptions('openCompute', options, ['worker', 'workers', 'clusters', 'timeoutMs', 'signal'])

  const cores = globalThis.navigator?.hardwareConcurrency ?? 2
  const defaultWorkers = Math.min(WORKERS_MAX, Math.ceil(cores / 2))
  const { worker, workers = defaultWorkers, clusters = false } = options

  if (worker !== undefined && typeof worker !== 'function') {
    throw new TypeError(
      'openCompute: worker must be a function, as in { worker: () => new Worker(…) }',
    )
  }

  checkCount('openCompute: workers', workers, WORKERS_MAX)

  if (typeof clusters !== 'boolean') {
    throw new TypeError('openCompute: clusters must be true or false')
  }

  return { worker, workers, clusters }
}
