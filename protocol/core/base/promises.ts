// Promise helpers for the hosts: the client, the Worker and the Durable Objects. They live here
// because protocol/ is the only layer that all three may import. Unlike the rest of protocol/, this
// file may use timers, so machines never import it.

declare function setTimeout(callback: () => void, ms: number): unknown
declare function clearTimeout(timer: unknown): void

/**
 * Waits at most `ms` for a promise. On timeout, the call rejects by default. If `onTimeout` is
 * given, the call settles with whatever that function returns or throws. The work is not cancelled,
 * and may still take effect. The timer is cleared as soon as the promise settles, so it never keeps
 * a Durable Object awake.
 *
 * @example
 * const stats = await withDeadline(shard.stats(), 2_000, () => undefined)
 */
export function withDeadline<Value, Fallback = never>(
  promise: PromiseLike<Value>,
  ms: number,
  onTimeout: () => Fallback = () => {
    throw new Error(`timed out after ${ms} ms`)
  },
): Promise<Value | Fallback> {
  const expiry = Promise.withResolvers<void>()
  const timer = setTimeout(() => expiry.resolve(), ms)
  return Promise.race([promise, expiry.promise.then(onTimeout)]).finally(() => clearTimeout(timer))
}

/**
 * The part of `AbortSignal` that these helpers use. protocol/ is compiled without the DOM's types.
 */
interface AbortSignalLike {
  readonly aborted: boolean
  readonly reason: unknown
  addEventListener(type: 'abort', listener: () => void): void
  removeEventListener(type: 'abort', listener: () => void): void
}

/**
 * Waits for the promise, but rejects with the signal's reason if the signal is aborted first. The
 * work itself is not cancelled.
 */
export function orAborted<Value>(
  promise: PromiseLike<Value>,
  signal: AbortSignalLike,
): Promise<Value> {
  const aborted = Promise.withResolvers<never>()
  const abort = () => aborted.reject(signal.reason)

  if (signal.aborted) {
    abort()
  }

  signal.addEventListener('abort', abort)
  return Promise.race([aborted.promise, promise]).finally(() =>
    signal.removeEventListener('abort', abort),
  )
}

/** Resolves after a delay. If a signal is given and is aborted first, rejects with its reason. */
export function sleep(ms: number, signal?: AbortSignalLike): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  const timer = setTimeout(resolve, ms)
  if (signal === undefined) {
    return promise
  }

  return orAborted(promise, signal).finally(() => clearTimeout(timer))
}

/**
 * Returns a function that calls `load` on first use and shares the result with all later callers. A
 * failure is not cached, so the next call tries again, for example after the network has come back.
 *
 * @example
 * const loadStreams = lazy(() => import('./streams.ts').then(({ Streams }) => new Streams(host)))
 */
export function lazy<Value>(load: () => Promise<Value>): Lazy<Value> {
  function get(): Promise<Value> {
    get.promise ??= load().catch((error: unknown) => {
      get.promise = undefined
      throw error
    })

    return get.promise
  }

  get.promise = undefined as Promise<Value> | undefined
  return get
}

export interface Lazy<Value> {
  (): Promise<Value>
  /**
   * The promise of the load that is in progress or has succeeded. Reading this property does not
   * start a load.
   */
  readonly promise: Promise<Value> | undefined
}

/**
 * Lets concurrent callers share one call of `load` for each key. Its promise is in `pending` until
 * it settles, so a later caller starts afresh.
 */
export function sharePending<Key, Value>(
  pending: Map<Key, Promise<Value>>,
  key: Key,
  load: () => Promise<Value>,
): Promise<Value> {
  const promise = pending.get(key) ?? load().finally(() => pending.delete(key))
  pending.set(key, promise)
  return promise
}

/**
 * Runs asynchronous tasks one at a time, in the order in which they were added.
 *
 * A task's failure belongs to its caller: it rejects the promise that `run()` returned, and the
 * queue continues with the next task. If the caller ignores that promise, the platform reports an
 * unhandled rejection, so the queue never hides an error.
 *
 * A task must not wait for a later task of the same queue, because that one would never start.
 */
export class SerialQueue {
  #lastTask: Promise<void> = Promise.resolve()
  #size = 0

  /** The number of tasks that are running or waiting. */
  get size(): number {
    return this.#size
  }

  /** Starts the task once all earlier ones have settled, and never synchronously. */
  async run<Result>(task: () => Result | PromiseLike<Result>): Promise<Result> {
    const previousTask = this.#lastTask
    const thisTask = Promise.withResolvers<void>()
    this.#lastTask = thisTask.promise
    this.#size += 1

    try {
      await previousTask
      return await task()
    } finally {
      this.#size -= 1
      thisTask.resolve()
    }
  }

  /** Resolves once the tasks that were added before this call have settled. It never rejects. */
  settled(): Promise<void> {
    return this.#lastTask
  }
}
