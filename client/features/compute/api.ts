// The types of `waypost/compute`.

import type {
  CallOptions,
  Contact,
  Handle,
  HandleEvents,
  HandleOptions,
  On,
  Transfer,
} from '../../host/index.ts'

/** The part of a `Worker` from `node:worker_threads` that compute uses. */
export interface NodeWorker {
  /** Listens to the worker's messages, errors and exit. */
  on(event: 'message' | 'error' | 'exit', listener: (value: unknown) => void): unknown
  /** Sends a message to the worker. */
  postMessage(message: unknown): void
  /** Stops the worker. */
  terminate(): unknown
}

/** The options of `openCompute()`. */
export interface ComputeOptions extends HandleOptions {
  /**
   * Starts a Web Worker, or a worker thread in Node, whose script calls `serve`. Without it, this
   * peer runs no tasks itself, but can still distribute them to peers.
   */
  readonly worker?: () => Worker | NodeWorker
  /** The maximum number of workers, which are started on demand. Default: half of the CPU cores. */
  readonly workers?: number
}

/**
 * Runs tasks and averages vectors together with the other peers in a room. `openCompute()` returns
 * it.
 */
export interface Compute extends Handle {
  /** Resolves to this handle once it knows which other members have opened compute. */
  readonly ready: Promise<Compute>
  /** The other peers in the room that have opened compute. */
  readonly peers: readonly ComputePeer[]
  /**
   * Resolves to the mean of this vector and those that other peers pass with the same name and
   * compression. With compression, a peer that joins later receives the group's average, and
   * contributes from its second call on.
   *
   * It rejects with `diverged` if a value is not finite. With compression, which is meant for the
   * weights of a model, it also does so if the vector's norm is over five times both that of this
   * peer's last round and the median of the others. It rejects with a `RangeError` if their vectors
   * have another length. In each case they go on without this peer.
   *
   * @example
   * weights = await compute.average(weights, { examples: 600, waitMs: 30_000 })
   */
  average(
    vector: Float32Array | readonly number[],
    options?: AverageOptions,
  ): Promise<Float32Array<ArrayBuffer>>
  /**
   * Runs the named task on each input, spread over the workers of all peers. Resolves to the
   * results in the order of the inputs.
   *
   * The call times out when no result has arrived for 30 seconds. For slower tasks, pass
   * `timeoutMs`, which limits the whole call instead.
   *
   * @example
   * const squares = await compute.map([1, 2, 3], 'square')
   */
  map<Result = unknown>(
    inputs: readonly unknown[],
    task: string,
    options?: MapOptions,
  ): Promise<Result[]>
  /**
   * Saves a checkpoint of up to four million values. Resolves to its CID once three other peers
   * have a copy. If there are fewer than three other peers, it waits for all of them.
   *
   * @example
   * const cid = await compute.save(weights)
   */
  save(vector: Float32Array | readonly number[], options?: CallOptions): Promise<string>
  /**
   * Loads a checkpoint that `save` has stored. Rejects with `not-found` if all peers that hold it
   * are offline.
   *
   * @example
   * weights = await compute.load(cid)
   */
  load(cid: string, options?: Transfer): Promise<Float32Array<ArrayBuffer>>
  readonly on: On<ComputeEvents>
}

/** Another peer in the room that has opened compute. */
export interface ComputePeer extends Contact {
  /** The same connection id as in `room.peers`. */
  readonly connectionId: string
  /** The number of workers that the peer offers, or 0 if it runs no tasks. */
  readonly workers: number
}

/** The options of `compute.average()`. */
export interface AverageOptions extends CallOptions {
  /**
   * Distinguishes vectors, such as the weights of two models. Calls with different names can run
   * concurrently.
   */
  readonly name?: string
  /**
   * How many examples this peer has trained on. Its vector counts in proportion to this number, as
   * in federated averaging. Default: 1.
   */
  readonly examples?: number
  /**
   * How long to wait for slower peers before the round starts without them. Choose more than the
   * slowest device needs between two calls, and the same on all peers. For each million values,
   * about three seconds are added for transfers. Default: 10,000.
   */
  readonly waitMs?: number
  /**
   * `'int8'`, the default, rounds the changes since the last average to 8 bits, and so sends a
   * quarter of the data. `'top'` sends only the largest changes, about 2% of the data, and keeps
   * the rest for later rounds. `false` sends everything, and gives the exact mean of any values.
   */
  readonly compress?: 'int8' | 'top' | false
}

/** The options of `compute.map()`. */
export interface MapOptions extends Transfer {
  /**
   * How many peers must return the same result before it is accepted. A result from your own worker
   * needs no confirmation. Use 1 to trust every peer. Default: 2.
   */
  readonly copies?: number
  /**
   * Names the job so that its results are saved on this device, and repeating the call after a
   * reload resumes the job. It requires a persistent `identity`.
   */
  readonly job?: string
}

/** The events of a `Compute` handle. */
export interface ComputeEvents extends HandleEvents {
  /** Emitted just before a call of `average` resolves. */
  round(round: Round): void
  /**
   * Two groups that trained separately have met, and go on with the other group's model. This is
   * emitted just before `average` resolves to that model, so you can still save your own.
   */
  replaced(info: { readonly name: string }): void
  /** Emitted when a peer has opened or closed compute. */
  peers(peers: readonly ComputePeer[]): void
  /**
   * A peer returned a wrong result, and gets no more tasks from this call. If this happens to every
   * peer, the task is probably not deterministic.
   */
  mismatch(info: {
    readonly from: ComputePeer
    readonly task: string
    readonly index: number
  }): void
}

/** Statistics about one call of `compute.average()`. */
export interface Round {
  readonly name: string
  /** The round number, which is the same on all peers of the group. */
  readonly number: number
  /** The size of the group, including this client. */
  readonly peers: number
  /** How many bytes of vector data this client sent. */
  readonly bytes: number
}
