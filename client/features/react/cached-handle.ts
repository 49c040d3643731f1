// Keeps a handle, such as a client, a room or a document, open for the components that use it.
//
// A tree that suspends runs no effects and loses its state, so handles are opened during render,
// and are found again in a cache. Two things keep one open:
//
// - A render *reserves* it for a few seconds, because React does not say when it abandons a render.
//   A suspended component is woken up often enough to renew its reservations.
// - A mounted component *holds* it.
//
// A `CachedHandle` outlives its handle if that is opened again, for example after a refusal.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  getOpenHandle,
  type Handle,
  isOnDevice,
  logToConsole,
  oncePer,
  reportedErrors,
  type Waypost,
} from '../../host/index.ts'
import { watchState } from './values.ts'

const RESERVATION_MS = 5_000
const WAKE_UP_MS = 2_000

/**
 * React renders a component that has thrown once more, and may wait 300 ms before it shows the
 * error boundary. Until then it must get the same error, or it would open the handle again in a
 * loop.
 */
const REMEMBER_ERROR_MS = 500

export type Opened = Pick<Handle, 'state' | 'error' | 'close'>

export interface HandleRequest<Value extends Opened> {
  /** What the handle is opened on, such as the client for a room. Each parent has its own cache. */
  readonly parent: object
  /** Requests with the same key share a handle. */
  readonly key: string
  /** A parent can have only one handle in each slot, so a new one closes the others. */
  readonly slot?: string
  /** True if mounted components must not share the handle. */
  readonly isExclusive?: boolean
  /** The client whose `access` event may end a refusal. */
  readonly waypost?: Waypost | undefined
  /**
   * `signal` aborts when the handle is no longer wanted. `previous` is the one that it replaces.
   */
  open(
    signal: AbortSignal,
    previous: Value | undefined,
    getLatest: () => HandleRequest<Value>,
  ): Value | Promise<Value>
  /** The codes of the refusals that may end. Default: `not-allowed` and `removed`. */
  readonly refusals?: readonly WaypostError['code'][]
  /** True if a handle that has closed with this error is replaced at once. */
  reopensAfter?(error: WaypostError): boolean
}

/** One call of `request.open`. */
interface Attempt<Value> {
  readonly ending: AbortController
  handle?: Value
  isReady?: boolean
  /** Why there will be no handle. */
  failure?: WaypostError
}

const getCache = oncePer((_parent: object) => new Set<CachedHandle>())
const cachedByHandle = new WeakMap<object, CachedHandle>()

/** Returns the handle that a render asks for, and opens it unless it is in the cache. */
export function reserveHandle<Value extends Opened>(
  request: HandleRequest<Value>,
): CachedHandle<Value> {
  const fits = (other: CachedHandle) => other.isShared && other.request.key === request.key
  const existing = [...getCache(request.parent)].find(fits) as CachedHandle<Value> | undefined
  const cached = existing ?? new CachedHandle(request)
  cached.reserve()

  return cached
}

/** False for a handle that only finds out whether a refusal has ended, or has been replaced. */
export function isInUse(handle: object): boolean {
  return cachedByHandle.get(handle)?.handle === handle
}

/** Opens the handle again if it has closed or is broken, and otherwise what has closed on it. */
export function retryClosed(handle: object, isBroken = false): void {
  const cached = cachedByHandle.get(handle)
  if (cached?.isClosed || isBroken) {
    return cached?.reopen()
  }

  for (const child of [...getCache(cached?.handle ?? handle)]) {
    if (child.isClosed) {
      child.reopen()
    } else if (child.handle !== undefined) {
      retryClosed(child.handle)
    }
  }
}

export class CachedHandle<Value extends Opened = Opened> {
  /** The request of the latest committed render, or else of the first render. */
  request: HandleRequest<Value>
  /** Counts the changes of the handle and its state. */
  version = 0
  /** False once further components must open a handle of their own. */
  isShared = true
  readonly #listeners = new Set<() => void>()
  readonly #releasing = new AbortController()
  #current: Attempt<Value>
  /** After a refusal, a second attempt that finds out whether the user has access again. */
  #probe: Attempt<Value> | undefined
  /** True if access may have changed since the latest attempt began. */
  #hasAccessNews = false
  /** True while another handle has our slot. */
  #isDisplaced = false
  #holders = 0
  #reservation: ReturnType<typeof setTimeout> | undefined
  #wakeUp: PromiseWithResolvers<void> | undefined

  constructor(request: HandleRequest<Value>) {
    this.request = request
    for (const rival of this.#rivals) {
      rival.#displace()
    }

    this.#current = this.#open(undefined)
    getCache(request.parent).add(this as CachedHandle)

    if (isOnDevice()) {
      this.#watchAccess()
    }

    // Mounting a document again must also retry its room, whose component may have stayed mounted.
    // A client is left alone, because a new one can remount all components.
    const parent = cachedByHandle.get(request.parent)
    if (parent?.isClosed && cachedByHandle.has(parent.request.parent)) {
      parent.reopen()
    }
  }

  /** Undefined while a feature's code is loading. */
  get handle(): Value | undefined {
    return this.#current.handle
  }

  get isReady(): boolean {
    return this.#current.isReady === true
  }

  get isClosed(): boolean {
    return hasClosed(this.#current)
  }

  get error(): WaypostError | undefined {
    return errorOf(this.#current)
  }

  get isParentClosed(): boolean {
    return (this.request.parent as Partial<Handle>).state === 'closed'
  }

  get isReleased(): boolean {
    return this.#releasing.signal.aborted
  }

  // ---- telling React ----------------------------------------------------------------------------

  readonly subscribe = (listener: () => void): (() => void) => {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /** Resolves when a suspended component should be rendered again. */
  whenChanged(): Promise<void> {
    if (this.#wakeUp === undefined) {
      const wakeUp = Promise.withResolvers<void>()
      const timer = setTimeout(wakeUp.resolve, WAKE_UP_MS)
      this.#wakeUp = wakeUp

      void wakeUp.promise.then(() => {
        clearTimeout(timer)
        this.#wakeUp = undefined
      })
    }

    return this.#wakeUp.promise
  }

  #notify(): void {
    this.version++
    this.#wakeUp?.resolve()

    for (const listener of this.#listeners) {
      listener()
    }
  }

  /** Returns what to throw to an error boundary. A component that mounts later starts afresh. */
  takeError(): WaypostError {
    const failed = this.#current
    setTimeout(() => {
      this.isShared &&= this.#current !== failed
    }, REMEMBER_ERROR_MS)

    return this.error ?? new WaypostError('closed', 'the client or the room has been closed')
  }

  // ---- counting its users -----------------------------------------------------------------------

  /** On a server, nothing connects, and the cache is collected with the page's client. */
  reserve(): void {
    // Renders that keep failing must not keep a closed handle in the cache.
    if (!isOnDevice() || (this.isClosed && this.#reservation !== undefined)) {
      return
    }

    clearTimeout(this.#reservation)
    this.#reservation = setTimeout(() => {
      this.#reservation = undefined
      this.#releaseIfUnused()
    }, RESERVATION_MS)
  }

  /** Keeps the handle open until the returned function is called. */
  hold(): () => void {
    clearTimeout(this.#reservation)
    this.#reservation = undefined
    this.#holders++

    // StrictMode, or the next page of the app, takes the handle over within this task. Peers then
    // do not see us leave and join again.
    return () => {
      this.#holders--
      setTimeout(() => this.#releaseIfUnused())
    }
  }

  /** Takes the handle for one component alone. Returns false if another has already done that. */
  claim(): boolean {
    const wasShared = this.isShared
    this.isShared = false
    return wasShared
  }

  #releaseIfUnused(): void {
    if (this.#holders > 0 || this.#reservation !== undefined || this.isReleased) {
      return
    }

    this.#releasing.abort()
    getCache(this.request.parent).delete(this as CachedHandle)
    this.#endProbe()
    end(this.#current)

    // A component that is still mounted gets its slot back.
    const rival = this.#rivals.at(-1)
    if (rival !== undefined && !this.#isDisplaced) {
      rival.#isDisplaced = false
      rival.reopen()
    }
  }

  // ---- opening ----------------------------------------------------------------------------------

  /** Throws if the arguments are invalid, unless the handle is opened asynchronously. */
  #open(previous: Value | undefined): Attempt<Value> {
    const attempt: Attempt<Value> = { ending: new AbortController() }
    const { signal } = attempt.ending
    const onChange = () => this.#onChange(attempt)

    const onOpen = (handle: Value) => {
      attempt.handle = handle
      if (signal.aborted) {
        return end(attempt)
      }

      cachedByHandle.set(handle, this as CachedHandle)

      getOpenHandle(handle, 'a hook').follow(signal, ({ isReady, error }) => {
        attempt.isReady = isReady

        // React may render before `watchState` reports, and would show this error for a moment.
        if (error !== undefined && this.request.reopensAfter?.(error)) {
          onChange()
        }
      })
      signal.addEventListener('abort', watchState(handle, onChange))
    }

    this.#hasAccessNews = false
    const opening = this.request.open(signal, previous, () => this.request)

    if (opening instanceof Promise) {
      opening.then(onOpen).catch((failure) => {
        attempt.failure = failure
        onChange()
      })
    } else {
      onOpen(opening)
    }

    return attempt
  }

  reopen(): void {
    if (!this.#isDisplaced && !this.isParentClosed && !this.isReleased) {
      this.#endProbe()
      end(this.#current)
      this.#current = this.#open(this.handle)
    }
  }

  #onChange(attempt: Attempt<Value>): void {
    if (attempt.ending.signal.aborted) {
      return
    }

    // While the answer is still no, the component keeps its error and its readable document.
    if (attempt === this.#probe) {
      if (this.#isRefused(attempt)) {
        this.#endProbe()
      } else if (hasClosed(attempt) || attempt.handle?.state === 'online') {
        end(this.#current)
        this.#current = attempt
        this.#probe = undefined
      }
    }

    if (attempt === this.#current) {
      const { error } = this
      if (this.isClosed && error !== undefined && this.request.reopensAfter?.(error)) {
        this.reopen()
      }

      this.#notify()
    }

    // News from before a refusal counts too, because the refusal may have been on its way.
    if (this.#hasAccessNews) {
      this.#probeIfRefused()
    }
  }

  // ---- one handle for each slot -----------------------------------------------------------------

  get #rivals(): CachedHandle[] {
    const { parent, slot } = this.request
    const others = [...getCache(parent)].filter((other) => other !== this)
    return slot === undefined ? [] : others.filter(({ request }) => request.slot === slot)
  }

  /** We stay in the cache, closed. Otherwise two components could displace each other forever. */
  #displace(): void {
    const { handle, request } = this
    const problem = `another component has opened ${request.slot} with another password`
    const error = new WaypostError('closed', problem)

    this.#isDisplaced = true
    this.#endProbe()

    if (handle !== undefined) {
      reportedErrors.add(error) // This is also how a component changes its own password.
      getOpenHandle(handle, 'a hook').close(error).catch(logToConsole)
    }
  }

  // ---- returning after a refusal ----------------------------------------------------------------

  /**
   * A refusal must not be retried in a loop, so we ask once after each `access` event. That needs a
   * client with `auth` which the edge still admits, and says nothing about a document's members. So
   * we also ask when the user returns to the page.
   */
  #watchAccess(): void {
    const { signal } = this.#releasing

    const onReturn = () => {
      if (!globalThis.document?.hidden) {
        this.#probeIfRefused()
      }
    }

    this.request.waypost?.on('access', () => this.checkAccess(), { signal })
    globalThis.addEventListener?.('focus', onReturn, { signal })
    globalThis.document?.addEventListener('visibilitychange', onReturn, { signal })
  }

  /** Call this when a refusal may have ended. */
  checkAccess(): void {
    this.#hasAccessNews = true
    this.#probeIfRefused()
  }

  #isRefused(attempt: Attempt<Value>): boolean {
    const { refusals = ['not-allowed', 'removed'] } = this.request
    const code = errorOf(attempt)?.code
    return hasClosed(attempt) && code !== undefined && refusals.includes(code)
  }

  #probeIfRefused(): void {
    if (this.#isRefused(this.#current) && !this.isParentClosed && !this.#isDisplaced) {
      this.#probe ??= this.#open(undefined)
    }
  }

  #endProbe(): void {
    if (this.#probe !== undefined) {
      end(this.#probe)
      this.#probe = undefined
    }
  }
}

function hasClosed({ handle, failure }: Attempt<Opened>): boolean {
  return failure !== undefined || handle?.state === 'closed'
}

function errorOf({ handle, failure }: Attempt<Opened>): WaypostError | undefined {
  return failure ?? handle?.error
}

/** No component is left to show that edits were lost, so the console does. */
function end({ ending, handle }: Attempt<Opened>): void {
  ending.abort()
  handle?.close().catch(logToConsole)
}
