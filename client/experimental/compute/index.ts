// `waypost/experimental/compute`: lets the peers in a room average vectors, distribute tasks and
// store checkpoints.
//
// All calls of `openCompute` for the same room share one *instance*. Each caller gets a *handle* of
// its own on that instance, which it can close without affecting the others.

import { WORKERS_MAX } from '../../../protocol/experimental/compute/limits.ts'
import { yieldToReliableMessages } from '../../features/connections/index.ts'
import {
  type ApplicationRoom,
  checkOptions,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  type Handle,
  type OpenHandle,
  openHandle,
  type Resource,
  type Room,
  whenReady,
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
  await whenReady(room, 'openCompute', options)
  const applicationRoom = getApplicationRoom(room, 'openCompute')
  const resolvedOptions = readOptions(options)
  const host = getFeatureHost(applicationRoom.waypost, 'compute')
  const { timeoutMs, signal, worker, workers, clusters } = options

  return openHandle(host, {
    title: `compute in '${room.name}'`,
    key: room.name,
    events: ['round', 'peers', 'mismatch'],
    limits: { timeoutMs, signal },
    // `openHandle` checks that a later call repeats the first call's values, or omits them. It
    // therefore gets them as the caller gave them, without our defaults.
    settings: { worker, workers, clusters },
    parent: room,
    create: (resource) => createInstance(host, applicationRoom, resource, resolvedOptions),
    api: (instance, handle) => {
      followRoom(room, instance, handle)
      return createHandleApi(instance, handle)
    },
  })
}

interface ResolvedOptions {
  readonly startWorker: (() => Worker | NodeWorker) | undefined
  readonly workersMax: number
  readonly isClustering: boolean
}

interface Instance {
  /** Reports the state and the events to all handles. */
  readonly resource: Resource<ComputeEvents>
  readonly peers: Peers
  readonly averages: Averages
  readonly jobs: Jobs
  readonly checkpoints: Checkpoints
}

async function createInstance(
  host: FeatureHost,
  room: ApplicationRoom,
  resource: Resource<ComputeEvents>,
  { startWorker, workersMax, isClustering }: ResolvedOptions,
): Promise<Instance> {
  const offeredWorkers = startWorker === undefined ? 0 : workersMax
  const peers = new Peers(host, room, offeredWorkers)
  resource.onEnd = () => peers.close()

  // While compute is open, its large transfers must not delay the application's messages.
  yieldToReliableMessages(room.waypost, peers.closeSignal)

  const averages = new Averages(host, peers, resource, isClustering)
  const jobs = new Jobs(host, peers, resource)
  const checkpoints = new Checkpoints(host, peers)

  if (startWorker !== undefined) {
    // We keep no reference, because the pool listens for tasks by itself until compute closes.
    new WorkerPool(peers, startWorker, workersMax)
  }

  peers.onChange(() => resource.emit('peers', peers.list))
  await peers.greetAndWait()
  return { resource, peers, averages, jobs, checkpoints }
}

/**
 * Keeps the instance up to date with the room's state and members while this handle is open. Every
 * handle does this, because each caller may have its own `Room` object, and may close it early.
 */
function followRoom<Presence extends object>(
  room: Room<Presence>,
  { resource, peers }: Instance,
  handle: OpenHandle<ComputeEvents>,
): void {
  const update = () => {
    if (room.state !== 'closed') {
      resource.setState(room.state, room.error)
    }

    if (!peers.closeSignal.aborted) {
      peers.syncWithRoom()
    }
  }

  for (const event of ['join', 'leave', 'state'] as const) {
    handle.addCleanup(room.on(event, update))
  }

  update()
}

/** `handle.guard` makes each call fail when this handle closes. */
function createHandleApi(
  { peers, averages, jobs, checkpoints }: Instance,
  handle: OpenHandle<ComputeEvents>,
): Omit<Compute, keyof Handle> {
  return {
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
}

/** Validates the options, and fills in their defaults. */
function readOptions(options: ComputeOptions): ResolvedOptions {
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

  return { startWorker: worker, workersMax: workers, isClustering: clusters }
}
