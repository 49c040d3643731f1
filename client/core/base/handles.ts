// The life cycle of everything that an application opens: rooms, topics, documents, agreements and
// so on.
//
// A client has one `SharedResource` for each such name. Each `join` or `open…` call adds an
// `OpenHandle` to it, which owns that caller's listeners and pending calls.
//
// A resource starts as `connecting`, may move between `connected` and `reconnecting`, and ends as
// `closed`. A handle has the state of its resource, unless it has been closed earlier.
//
// Closing starts from either side:
//
// - `resource.end()` releases the resource, and then sets every handle to `closed`.
// - `handle.close()` ends the resource if no other handle uses it, and then sets itself to
//   `closed`.
//
// Either way, a handle that becomes `closed` aborts its signal, runs its cleanups, gives its
// pending calls a second to finish, and emits `state`.

import { interruptedError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { CallOptions, Handle, HandleEvents, HandleState, On } from '../api.ts'
import { Listeners } from './listeners.ts'
import { checkOptions } from './options.ts'

/**
 * How long the calls that are pending on a closed handle may take to finish, so that `send()`
 * followed by `close()` still delivers.
 */
const FINISH_TIMEOUT_MS = 1_000

export type HandleWithEvents<Events> = Omit<Handle, 'on'> & { readonly on: On<Events> }

/** One room, document or the like, which all of its handles share. */
export class SharedResource<Events extends HandleEvents> {
  state: HandleState = 'connecting'
  error: WaypostError | undefined
  /** The handles on which `close()` has not been called. */
  readonly handles = new Set<OpenHandle<Events>>()
  /** Undefined until `end` is called. Resolves once the resource has been released. */
  whenReleased: Promise<unknown> | undefined
  /** Names the resource in error messages, as in "the room 'lobby'". */
  readonly title: string
  readonly events: readonly (keyof Events & string)[]
  /** Frees the resource itself, for example by leaving the room. */
  readonly #release: (error?: WaypostError) => unknown

  constructor(
    title: string,
    events: readonly (keyof Events & string)[],
    release: (error?: WaypostError) => unknown,
  ) {
    this.title = title
    this.events = [...events, 'state']
    this.#release = release
  }

  /** Reports a change to all handles. Nothing is reported after `closed`. */
  setState(state: HandleState, error?: WaypostError): void {
    if (this.state === 'closed') {
      return
    }

    this.state = state
    this.error = error

    // A `state` listener of one handle may change the state again. We read the fields afresh for
    // each handle, so that the remaining handles do not get the outdated state.
    for (const handle of this.handles) {
      handle.setState(this.state, this.error)
    }
  }

  /** Emits the event on every handle that is still open, and returns the listeners' results. */
  readonly emit = ((event, ...args) =>
    [...this.handles].flatMap((handle) =>
      handle.signal.aborted ? [] : handle.listeners.emit(event, ...args),
    )) as Listeners<Events>['emit']

  /**
   * Releases the resource and closes all handles. `error` is undefined if the application asked for
   * this.
   */
  end(error?: WaypostError): Promise<unknown> {
    if (this.whenReleased === undefined) {
      const { promise, resolve } = Promise.withResolvers()
      this.whenReleased = promise

      // Release first, because a `state` listener may open the resource again.
      resolve(this.#release(error))
      this.setState('closed', error)
    }

    return this.whenReleased
  }

  /** What new calls fail with after closing. It is `closed` only if no failure is to blame. */
  closedError(failure: WaypostError | undefined): WaypostError {
    return failure ?? new WaypostError('closed', `${this.title} is closed`)
  }
}

/** One caller's use of a shared resource. */
export class OpenHandle<Events extends HandleEvents = HandleEvents> {
  readonly listeners: Listeners<Events>
  readonly #closing = new AbortController()
  /** Aborted when the handle closes. Its reason is the error that further calls throw. */
  readonly signal = this.#closing.signal
  /**
   * Called shortly after a listener has been added. Whoever creates the handle may replace this, to
   * emit the events that were waiting for a listener.
   */
  onListener = () => {}
  readonly #resource: SharedResource<Events>
  readonly #cleanups = new Set<() => void>()
  /** The calls in progress. The controller aborts a call, and the promise is its result. */
  readonly #pending = new Map<AbortController, Promise<unknown>>()
  #status: { readonly state: HandleState; readonly error: WaypostError | undefined }
  /** The object that the application holds, once `expose` has set it. It mirrors `#status`. */
  #exposed: object = {}
  /** Set on closing. Resolves when the pending calls have settled or been aborted. */
  #pendingCallsEnded: Promise<unknown> | undefined

  constructor(resource: SharedResource<Events>) {
    this.#resource = resource
    this.#status = { state: resource.state, error: resource.error }
    this.listeners = new Listeners('handle', resource.events)
    resource.handles.add(this)
  }

  /**
   * Adds the members of `Handle` to the object that the application gets. Pass `close` if the
   * application's call must do more than close this handle.
   */
  expose<Api extends object>(api: Api, close = () => this.close()): Api & HandleWithEvents<Events> {
    const on: On<Events> = (event, listener, options) => {
      queueMicrotask(this.onListener)
      return this.listeners.add(event, listener, options)
    }
    const exposed = Object.assign(api, this.#status, {
      signal: this.signal,
      on,
      close,
      [Symbol.asyncDispose]: close,
    })

    this.#exposed = exposed
    return exposed
  }

  /**
   * Runs one call of the application, which `what` names in error messages. It rejects if the
   * handle is closed. If the handle closes while the call runs, the call gets another second. After
   * that, we abort the signal in the options that `work` has received.
   *
   * @example
   * const vote = (choice, options) =>
   *   handle.guard('vote', options, (guarded) => poll.vote(choice, guarded))
   */
  async guard<Options extends CallOptions, Result>(
    what: string,
    options: Options | undefined,
    work: (guarded: Options) => Promise<Result>,
  ): Promise<Result> {
    this.signal.throwIfAborted()
    checkCommonOptions(what, options)

    const call = new AbortController()
    const signal = options?.signal ? AbortSignal.any([options.signal, call.signal]) : call.signal
    const result = work({ ...options, signal } as Options)
    this.#pending.set(call, result)

    try {
      return await result
    } catch (error) {
      // If closing the handle has aborted the call, report `closed` rather than `aborted`.
      throw call.signal.reason ?? error
    } finally {
      this.#pending.delete(call)
    }
  }

  /** Runs `cleanup` when the handle closes. Returns a function that runs it earlier instead. */
  addCleanup(cleanup: () => void): () => void {
    if (this.signal.aborted) {
      cleanup()
    } else {
      this.#cleanups.add(cleanup)
    }

    return () => {
      if (this.#cleanups.delete(cleanup)) {
        cleanup()
      }
    }
  }

  /** Emits `state` if it has changed. Nothing changes after `closed`. */
  setState(state: HandleState, error?: WaypostError): void {
    const isUnchanged = state === this.#status.state && error === this.#status.error
    if (this.signal.aborted || isUnchanged) {
      return
    }

    this.#status = { state, error }
    Object.assign(this.#exposed, this.#status)

    if (state === 'closed') {
      this.#shutDown(error)
    }

    const listeners = this.listeners as Listeners<HandleEvents>
    listeners.emit('state', state, error)
  }

  /** Refuses further calls, runs the cleanups, and gives pending calls a moment to finish. */
  #shutDown(error: WaypostError | undefined): void {
    this.#closing.abort(this.#resource.closedError(error))

    for (const cleanup of this.#cleanups) {
      this.#cleanups.delete(cleanup)
      cleanup()
    }

    const pendingCalls = Promise.allSettled(this.#pending.values())
    this.#pendingCallsEnded = withDeadline(pendingCalls, FINISH_TIMEOUT_MS, () => {
      for (const call of this.#pending.keys()) {
        call.abort(interruptedError(this.signal.reason))
      }
    })
  }

  /** Closes this handle, and releases the resource if no other handle is open. */
  async close(error?: WaypostError): Promise<void> {
    const resource = this.#resource
    const wasOpen = resource.handles.delete(this)
    const wasLastHandle = wasOpen && resource.handles.size === 0
    if (wasLastHandle) {
      void resource.end(error)
    }

    this.setState('closed', error)
    await Promise.all([
      resource.whenReleased,
      this.#pendingCallsEnded,
      closeDelays.get(this.signal),
    ])
  }
}

/** Checks the options that all calls share. Any others are for the call itself to check. */
function checkCommonOptions(what: string, options: CallOptions | undefined): void {
  const allKeys = Object.keys(options ?? {})
  checkOptions(what, options, allKeys)
}

/**
 * The further work that each handle's `close()` waits for. The key is the handle's signal, because
 * that is all that the application's object and its `OpenHandle` have in common.
 */
const closeDelays = new WeakMap<AbortSignal, Promise<unknown>>()

/**
 * Makes the handle's `close()` wait for this work too, such as the closing of a room's document.
 * Call it at the latest when the handle's signal aborts.
 */
export function delayClose({ signal }: Pick<Handle, 'signal'>, work: Promise<unknown>): void {
  closeDelays.set(signal, Promise.all([closeDelays.get(signal), work]))
}
