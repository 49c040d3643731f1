// `waypost/compute`: lets the peers in a room average vectors, distribute tasks and
// store checkpoints.
//
// All calls of `openCompute` for the same room share one *instance*. Each caller gets a *handle* of
// its own on that instance, which it can close without affecting the others.

import { WORKERS_MAX } from '../../../protocol/features/compute/limits.ts'
import { yieldToReliableMessages } from '../../features/connections/index.ts'
import {
  checkOptions,
  type FeatureHandle,
  getAppRoom,
  getFeatureHost,
  getRoomAccess,
  type Handle,
  type Resource,
  type Room,
  type RoomHandleAccess,
  shareResource,
} from '../../host/index.ts'
import type { Compute, ComputeEvents, ComputeOptions, NodeWorker } from './api.ts'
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
  Round,
} from './api.ts'

/** React compares arrays by identity. */
const NO_PEERS: readonly never[] = []

/**
 * Opens compute in a room, and returns its handle at once. It is ready once the client knows which
 * other members have opened it too. It keeps trying through outages, and closes with the room.
 *
 * @example
 * const compute = openCompute(room, {
 *   worker: () => new Worker('tasks.js', { type: 'module' }),
 * })
 */
export function openCompute<Presence extends object>(
  room: Room<Presence>,
  options: ComputeOptions = {},
): Compute {
  const { waypost } = getAppRoom(room, 'openCompute')
  const resolvedOptions = readOptions(options)
  const { worker, workers } = options

  const handle = shareResource<ComputeEvents, Instance>(waypost, {
    title: `compute in '${room.name}'`,
    key: `compute ${room.name}`,
    events: ['round', 'replaced', 'peers', 'mismatch'],
    // A later call must repeat the first call's values or omit them, so these lack our defaults.
    settings: { worker, workers },
    parent: room,
    start: (resource) =>
      createInstance(getRoomAccess(room, 'openCompute'), resource, resolvedOptions),
    attach: ({ peers }, { signal }) => {
      for (const event of ['join', 'leave', 'state'] as const) {
        room.on(event, () => peers.syncWithRoom(), { signal })
      }
    },
    load: ({ peers }) => peers.greetAndWait(),
  })

  return handle.expose(createHandleApi(handle), options)
}

interface ResolvedOptions {
  readonly startWorker: (() => Worker | NodeWorker) | undefined
  readonly workersMax: number
}

interface Instance {
  readonly peers: Peers
  readonly averages: Averages
  readonly jobs: Jobs
  readonly checkpoints: Checkpoints
}

function createInstance(
  room: RoomHandleAccess,
  resource: Resource<ComputeEvents>,
  { startWorker, workersMax }: ResolvedOptions,
): Instance {
  const host = getFeatureHost(room.waypost, 'compute')
  const offeredWorkers = startWorker === undefined ? 0 : workersMax
  const peers = new Peers(host, room, offeredWorkers)
  resource.onEnd = () => peers.close()

  // While compute is open, its large transfers must not delay the application's messages.
  yieldToReliableMessages(room.waypost, peers.closeSignal)

  const averages = new Averages(host, peers, resource)
  const jobs = new Jobs(host, peers, resource)
  const checkpoints = new Checkpoints(host, peers)

  if (startWorker !== undefined) {
    // We keep no reference, because the pool listens for tasks by itself until compute closes.
    new WorkerPool(peers, startWorker, workersMax)
  }

  peers.onChange(() => resource.emit('peers', peers.list))
  return { peers, averages, jobs, checkpoints }
}

function createHandleApi(
  handle: FeatureHandle<ComputeEvents, Instance>,
): Omit<Compute, keyof Handle> {
  return {
    get peers() {
      return handle.instance?.peers.list ?? NO_PEERS
    },
    async average(vector, options) {
      const values = handle.preserve(vector, 'average: vector')
      return handle.call('average', options, ({ averages }, guarded) =>
        averages.average(values, guarded),
      )
    },
    async map(inputs, task, options) {
      const values = handle.preserve(inputs, 'map: inputs')
      return handle.call('map', options, ({ jobs }, guarded) => jobs.map(values, task, guarded))
    },
    async save(vector, options) {
      const values = handle.preserve(vector, 'save: vector')
      return handle.call('save', options, ({ checkpoints }, guarded) =>
        checkpoints.save(values, guarded),
      )
    },
    load: (cid, options) =>
      handle.call('load', options, ({ checkpoints }, guarded) => checkpoints.load(cid, guarded)),
  }
}

/** Validates the options, and fills in their defaults. */
function readOptions(options: ComputeOptions): ResolvedOptions {
  checkOptions('openCompute', options, ['worker', 'workers', 'timeoutMs', 'signal'])

  const cores = globalThis.navigator?.hardwareConcurrency ?? 2
  const defaultWorkers = Math.min(WORKERS_MAX, Math.ceil(cores / 2))
  const { worker, workers = defaultWorkers } = options

  if (worker !== undefined && typeof worker !== 'function') {
    throw new TypeError(
      'openCompute: worker must be a function, as in { worker: () => new Worker(…) }',
    )
  }

  checkCount('openCompute: workers', workers, WORKERS_MAX)

  return { startWorker: worker, workersMax: workers }
}
