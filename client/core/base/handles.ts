// The life cycle of everything that an application opens: the client, rooms, topics, documents and
// so on.
//
// A client has one `SharedResource` for each such name. Each `room()` or `open…` call adds an
// `OpenHandle` to it, which owns that caller's listeners and pending calls.
//
// A resource starts as `loading`, may move between `online` and `offline`, and ends as `closed`. It
// becomes *ready* once, when it has what the application is waiting for, such as a room's peers. A
// handle has the state of its resource, unless it has been closed earlier.
//
// Closing starts from either side:
//
// - `resource.end()` releases the resource, and then sets every handle to `closed`.
// - `handle.close()` ends the resource if no other handle uses it, and then sets itself to
//   `closed`.
//
// Either way, a handle that becomes `closed` aborts its signal, runs its cleanups, gives its
// pending calls a second to finish, and emits `state`.

import { asLimitError, interruptedError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type { CallOptions, Handle, HandleEvents, HandleState, On } from '../api.ts'
import { nowMs } from './clock.ts'
import { setDeadline } from './deadline.ts'
import { asLoadError } from './lazy-code.ts'
import { Listeners, logToConsole } from './listeners.ts'
import { checkOptions } from './options.ts'

/**
 * How long the calls that are pending on a closed handle may take to finish, so that `send()`
 * followed by `close()` still delivers.
 */
const FINISH_TIMEOUT_MS = 1_000

/** A listener for one of these events learns that its handle has closed. */
const CLOSING_EVENTS = ['state', 'change', 'close'] as const

export type HandleWithEvents<Events> = Omit<Handle, 'on' | 'ready'> & {
  readonly on: On<Events>
  /** Resolves to the object that has this field, whose type only the caller of `expose` knows. */
  readonly ready: Promise<never>
}

/** On a server, a client is *idle* until the application awaits a handle, or makes a call. */
export interface Starter {
  readonly isIdle: boolean
  readonly shared: Pick<SharedResource<HandleEvents>, 'closingCalls'>
  start(): void
}

/** The errors of which the application has been told, or which we have logged in its place. */
export const reportedErrors = new WeakSet<object>()

const openHandles = new WeakMap<object, OpenHandle>()

/** One room, document or the like, which all of its handles share. */
export class SharedResource<Events extends HandleEvents> {
  state: HandleState = 'loading'
  error: WaypostError | undefined
  isReady = false
  /** The handles on which `close()` has not been called. */
  readonly handles = new Set<OpenHandle<Events>>()
  /** The calls of `closeOnPurpose` that are in progress, or have succeeded. */
  readonly closingCalls = new Set<Promise<unknown>>()
  /** Undefined until `end` is called. Resolves once the resource has been released. */
  whenReleased: Promise<unknown> | undefined
  /** Names the resource in error messages, as in "the room 'lobby'". */
  readonly title: string
  readonly events: readonly (keyof Events & string)[]
  readonly client: Starter | undefined
  /** The owner may set this if it can say why the resource is not ready in time. */
  timeoutError?: (timeoutMs: number | undefined) => Error | undefined
  readonly #closing = new AbortController()
  /** Aborted when the resource ends, with the error that pending work should reject with. */
  readonly closed: AbortSignal = this.#closing.signal
  /** Frees the resource itself, for example by leaving the room. */
  readonly #release: (error?: WaypostError) => unknown
  /** Continues the calls that were made too early, in their order. */
  readonly #waitingCalls = new Set<() => void>()

  constructor(
    title: string,
    events: readonly (keyof Events & string)[],
    release: (error?: WaypostError) => unknown,
    client?: Starter,
  ) {
    this.title = title
    this.events = [...events, 'state']
    this.#release = release
    this.client = client
  }

  /** Reports a change to all handles. Nothing is reported after `closed`. */
  setState(state: HandleState, error?: WaypostError, isReady = state === 'online'): void {
    if (this.state === 'closed') {
      return
    }

    this.state = state
    this.error = error
    this.isReady ||= isReady

    // The waiting calls go first, so that no listener's message can overtake theirs.
    if (this.isReady || state === 'closed') {
      for (const proceed of this.#waitingCalls) {
        proceed()
      }
    }

    // A `state` listener of one handle may change the state again. We read the fields afresh for
    // each handle, so that the remaining handles do not get the outdated state.
    for (const handle of this.handles) {
      handle.setState(this.state, this.error)
    }
  }

  /**
   * Shows why an attempt to get ready has failed, or later that code does not load or a limit
   * is reached. A repeated failure is no change.
   */
  setFailure(error: WaypostError): void {
    if (error.message === this.error?.message) {
      return
    }

    if (!this.isReady) {
      this.setState('offline', error)
    } else if (asLoadError(error) ?? asLimitError(error)) {
      this.setState(this.state, error)
    }
  }

  /** A resource that is not ready keeps its error until it is. */
  clearFailure(error: WaypostError): void {
    if (this.isReady && error === this.error) {
      this.setState(this.state)
    }
  }

  /** Calls `start` once the client is ready. Until then, we fail and close when it does. */
  startAfter(client: Pick<OpenHandle, 'follow'>, start: () => void): void {
    const waiting = new AbortController()
    const signal = AbortSignal.any([waiting.signal, this.closed])

    client.follow(signal, ({ state, error, isReady }) => {
      if (state === 'closed') {
        void this.end(error)
      } else if (isReady) {
        waiting.abort()
        start()
      } else if (error !== undefined) {
        this.setFailure(error)
      }
    })
  }

  /** Makes a call as soon as the resource is ready, and passes it the time that is left. */
  whenReady<Options extends CallOptions, Result>(
    what: string,
    options: Options | undefined,
    call: (options: Options | undefined) => Promise<Result>,
  ): Promise<Result> {
    return this.isReady ? call(options) : this.#postpone(what, options, call)
  }

  #postpone<Options extends CallOptions, Result>(
    what: string,
    options: Options | undefined,
    call: (options: Options | undefined) => Promise<Result>,
  ): Promise<Result> {
    this.client?.start()

    const { timeoutMs = DEFAULT_TIMEOUT_MS, signal } = options ?? {}
    const endMs = nowMs() + timeoutMs

    return new Promise((resolve, reject) => {
      const proceed = () => {
        this.#waitingCalls.delete(proceed)
        cancelDeadline()

        if (this.state === 'closed') {
          const error = this.closedError(this.error)
          reportedErrors.add(error)
          reject(error)
        } else {
          const timeLeft = options?.timeoutMs && { timeoutMs: Math.max(1, endMs - nowMs()) }
          resolve(call(timeLeft ? { ...options, ...timeLeft } : options))
        }
      }

      this.#waitingCalls.add(proceed)
      const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
        this.#waitingCalls.delete(proceed)
        reject(reason === 'aborted' ? abortedError(what, signal) : this.#notReadyError(what))
      })

      if (this.state === 'closed') {
        proceed()
      }
    })
  }

  #notReadyError(what: string): WaypostError {
    const { error: cause, title } = this
    const problem = `${what} did not begin in time, because ${title} is not ready`
    const message = cause ? `${problem}: ${cause.message}` : problem
    return new WaypostError('timeout', message, { cause, hint: cause?.hint })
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

      this.#closing.abort(this.closedError(error))

      // Release first, because a `state` listener may open the resource again.
      resolve(this.#release(error))
      this.setState('closed', error)
    }

    return this.whenReleased
  }

  /**
   * Waits for a call that closes the resource with an error when it succeeds, as `signOut()` does.
   * The application has asked for that, so the handles log their error only if the call fails. For
   * a client, this covers all of its handles. Pass `willClose` if the call can also succeed without
   * closing anything.
   */
  closeOnPurpose<Result>(call: Promise<Result>, willClose = () => true): Promise<Result> {
    const forget = () => this.closingCalls.delete(call)

    // We keep a successful call, because the closing may follow it.
    this.closingCalls.add(call)
    call.then(() => willClose() || forget(), forget)

    return call
  }

  /** What new calls fail with after closing. It is `closed` only if no failure is to blame. */
  closedError(failure: WaypostError | undefined): WaypostError {
    return failure ?? new WaypostError('closed', `${this.title} is closed`)
  }
}

/** What a handle tells those who `follow` it. */
interface HandleStatus {
  readonly state: HandleState
  readonly error: WaypostError | undefined
  readonly isReady: boolean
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
  /** Work on this caller's own options, which `ready` waits for even if the resource is ready. */
  ownOpening: Promise<unknown> | undefined
  readonly resource: SharedResource<Events>
  readonly #cleanups = new Set<() => void>()
  readonly #followers = new Set<(status: HandleStatus) => void>()
  /** The calls in progress. The controller aborts a call, and the promise is its result. */
  readonly #pending = new Map<AbortController, Promise<unknown>>()
  readonly #becomingReady = Promise.withResolvers<void>()
  /** The application's `ready`, which exists from the first time that it is read. */
  #ready: Promise<unknown> | undefined
  #status: HandleStatus = { state: 'loading', error: undefined, isReady: false }
  /** The object that the application holds, once `expose` has set it. It mirrors `#status`. */
  #exposed: object | undefined
  #hasLoggedFailure = false
  #hasTimeout = false
  /** Set on closing. Resolves when the pending calls have settled or been aborted. */
  #pendingCallsEnded: Promise<unknown> | undefined

  constructor(resource: SharedResource<Events>) {
    this.resource = resource
    this.listeners = new Listeners('handle', resource.events)
    this.#becomingReady.promise.catch(() => {}) // The application need not read `ready`.

    resource.handles.add(this)
    this.setState(resource.state, resource.error)
  }

  /**
   * Adds the members of `Handle` to the object that the application gets. `limits` are the options
   * of the call that returns it. Pass `close` if closing takes more than closing this handle.
   */
  expose<Api extends object>(
    api: Api,
    limits: CallOptions = {},
    close = (error?: WaypostError) => this.close(error),
  ): Api & HandleWithEvents<Events> {
    const on: On<Events> = (event, listener, options) => {
      queueMicrotask(this.onListener)
      return this.listeners.add(event, listener, options)
    }

    const { state, error } = this.#status
    const closeWithoutError = () => close()
    const members = { state, error, signal: this.signal, on, close: closeWithoutError }
    const exposed = Object.assign(api, members, { [Symbol.asyncDispose]: closeWithoutError })

    Object.defineProperty(exposed, 'ready', {
      get: () => {
        this.resource.client?.start()
        this.#ready ??= this.#becomingReady.promise.then(
          () => this.ownOpening?.then(() => exposed) ?? exposed,
        )
        return this.#ready
      },
    })

    this.#exposed = exposed
    this.#hasTimeout = Number.isFinite(limits.timeoutMs)
    openHandles.set(exposed, this as OpenHandle<HandleEvents>)
    this.#logUnlessReported()
    this.#applyLimits(limits, (cause) => void close(cause).catch(logToConsole))

    return exposed as typeof exposed & HandleWithEvents<Events>
  }

  /** The signal closes the handle at any time. The timeout does only while it is not ready. */
  #applyLimits({ timeoutMs, signal }: CallOptions, close: (error?: WaypostError) => void): void {
    const { resource } = this

    const onAbort = () => {
      this.#becomingReady.reject(abortedError(`opening ${resource.title}`, signal))
      close()
    }

    const onTimeout = () => {
      if (resource.isReady) {
        return
      }

      // The resource may decide to be ready after all, instead of explaining the delay.
      const explanation = resource.timeoutError?.(timeoutMs) ?? resource.error
      if (!resource.isReady) {
        const problem = `${resource.title} was not ready in ${timeoutMs} ms`
        close((explanation as WaypostError | undefined) ?? new WaypostError('timeout', problem))
      }
    }

    this.addCleanup(setDeadline({ timeoutMs: Infinity, signal }, onAbort))

    const cancelTimeout = setDeadline({ timeoutMs: timeoutMs ?? Infinity }, onTimeout)
    this.#becomingReady.promise.then(cancelTimeout, cancelTimeout)
  }

  /**
   * Calls back now and after each change, until the signal aborts. Unlike a listener, this does not
   * count as telling the application of an error.
   */
  follow(signal: AbortSignal, follower: (status: HandleStatus) => void): void {
    if (!signal.aborted) {
      this.#followers.add(follower)
      signal.addEventListener('abort', () => this.#followers.delete(follower))
      follower(this.#status)
    }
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
    const before = this.#status
    const isReady = before.isReady || (this.resource.isReady && state !== 'closed')
    const hasChanged = state !== before.state || error !== before.error
    if (this.signal.aborted || (!hasChanged && isReady === before.isReady)) {
      return
    }

    this.#status = { state, error, isReady }
    Object.assign(this.#exposed ?? {}, { state, error })
    this.#logUnlessReported()

    if (state === 'closed') {
      this.#shutDown(error)
    } else if (isReady) {
      this.#becomingReady.resolve()
    }

    for (const follower of this.#followers) {
      follower(this.#status)
    }

    // A follower may have closed the handle, and `closed` must stay its last event.
    if (hasChanged && this.#status.state === state) {
      const listeners = this.listeners as Listeners<HandleEvents>
      listeners.emit('state', state, error)
    }
  }

  /**
   * Logs why the handle has closed, or the first reason why it is held up, unless the application
   * learns that in another way. One error can close many handles, and is logged at most once.
   */
  #logUnlessReported(): void {
    const { state, error, isReady } = this.#status
    const isHeldUp = !isReady || asLoadError(error) !== undefined
    const isNews = state === 'closed' || (isHeldUp && !this.#hasLoggedFailure)
    if (error === undefined || !isNews || this.#exposed === undefined) {
      return
    }

    this.#hasLoggedFailure = true
    const isHeard = () => {
      // After a timeout, `ready` rejects with the failure unless that has passed.
      const givesUp = state === 'closed' || this.#hasTimeout
      const rejectsReady = givesUp && !isReady && this.#ready !== undefined
      const listeners = this.listeners as Listeners<object>
      return rejectsReady || CLOSING_EVENTS.some((event) => listeners.has(event as never))
    }

    if (isHeard()) {
      reportedErrors.add(error)
    }

    // The application gets the rest of this turn to look at a handle that is born closed.
    queueMicrotask(() => {
      const isReported = isHeard() || reportedErrors.has(error)
      reportedErrors.add(error)

      if (isReported) {
        return
      }

      const { closingCalls, client } = this.resource
      const calls = [...closingCalls, ...(client?.shared.closingCalls ?? [])]

      if (state === 'closed') {
        // This rejects at once if there are no such calls.
        Promise.any(calls).catch(() => logToConsole(error))
      } else {
        warnOfDelay(error)
      }
    })
  }

  /** Refuses further calls, runs the cleanups, and gives pending calls a moment to finish. */
  #shutDown(error: WaypostError | undefined): void {
    this.#closing.abort(this.resource.closedError(error))
    this.#becomingReady.reject(this.signal.reason)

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
    const { resource } = this
    const wasOpen = resource.handles.delete(this)
    const wasLastHandle = wasOpen && resource.handles.size === 0
    if (wasLastHandle) {
      void resource.end(error)
    }

    this.setState('closed', error)
    await Promise.all([resource.whenReleased, this.#pendingCallsEnded, waitForDelays(this)])
  }
}

/** Returns our side of a handle that the application has passed to the function `caller`. */
export function getOpenHandle(handle: object, caller: string): OpenHandle {
  const open = openHandles.get(handle)
  if (open === undefined) {
    throw new TypeError(`${caller}: expected a handle, as from createClient() or waypost.room()`)
  }

  return open
}

/**
 * Waits until the client or room that the application has passed to the function `caller` is ready.
 * Rejects with the cause if it closes first, and after `timeoutMs` (default: 30 seconds).
 */
export async function whenReady(
  handle: object,
  caller: string,
  options?: CallOptions,
): Promise<void> {
  const { resource } = getOpenHandle(handle, caller)
  await resource.whenReady(caller, options, async () => {})
}

/** An outage is nobody's bug, so it gets one line and no stack trace. */
function warnOfDelay({ message, hint }: WaypostError): void {
  // biome-ignore lint/suspicious/noConsole: a wrong address of the edge would be silent otherwise
  console.warn(`Waypost keeps trying: ${message}. ${hint}`)
}

function abortedError(what: string, signal: AbortSignal | undefined): WaypostError {
  return new WaypostError('aborted', `${what} was aborted`, { cause: signal?.reason })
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
const closeDelays = new WeakMap<AbortSignal, readonly Promise<unknown>[]>()

/**
 * Makes the handle's `close()` wait for this work too, such as the closing of a room's document.
 * Call it at the latest when the handle's signal aborts.
 */
export function delayClose({ signal }: Pick<Handle, 'signal'>, work: Promise<unknown>): void {
  work.catch(() => {}) // `close()` reports the error.
  closeDelays.set(signal, [...(closeDelays.get(signal) ?? []), work])
}

/** Lets all the work finish, including what it adds, before it rejects with the first failure. */
export async function waitForDelays({ signal }: Pick<Handle, 'signal'>): Promise<void> {
  await Promise.allSettled(closeDelays.get(signal) ?? [])
  await Promise.all(closeDelays.get(signal) ?? [])
}
