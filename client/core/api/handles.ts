// What all parts of the public API have in common: options of calls, events, and handles.

/// <reference lib="esnext.disposable" preserve="true" />

import type { WaypostError } from '../../../protocol/core/base/errors.ts'

/** Options that every long-running call accepts. */
export interface CallOptions {
  /** Maximum time to wait, in milliseconds. After that, the call rejects with `timeout`. */
  readonly timeoutMs?: number
  /** Cancels the call, which then rejects with `aborted`. */
  readonly signal?: AbortSignal
}

/** Something that you can close, either with `close()` or with an `await using` declaration. */
export interface Closable extends AsyncDisposable {
  /**
   * Closes it and releases what it holds. Calling this again is harmless.
   *
   * @example
   * await room.close()
   */
  close(): Promise<void>
}

/** The options of every `on()`. */
export interface ListenerOptions {
  /**
   * Removes the listener when it is aborted.
   *
   * @example
   * waypost.on('status', show, { signal: room.signal })
   */
  readonly signal?: AbortSignal
}

/** Adds a listener for the named event. Returns a function that removes the listener. */
export type On<Events> = <Name extends keyof Events>(
  event: Name,
  listener: Events[Name],
  options?: ListenerOptions,
) => () => void

/**
 * The state of a handle. It is `loading` at first, and `online` while it is connected to the edge.
 * While it is `offline`, it keeps trying, and peers with a direct link stay connected. `closed` is
 * final.
 */
export type HandleState = 'loading' | 'online' | 'offline' | 'closed'

/** The options of every function that returns a handle at once. */
export interface HandleOptions {
  /**
   * Closes the handle, with the cause in `error`, if it is not ready after this many milliseconds.
   * By default, it keeps trying until you close it.
   */
  readonly timeoutMs?: number
  /** Closes the handle whenever it is aborted. `ready` then rejects with `aborted`. */
  readonly signal?: AbortSignal
}

/** The event that every handle emits. */
export interface HandleEvents {
  /**
   * Emitted when `state` or `error` changes. `closed` is the last event of every handle, whoever
   * closed it. The one exception is a document's `status`.
   */
  state(state: HandleState, error?: WaypostError): void
}

/**
 * What `createClient`, `waypost.room`, `openDocument` and the other `open…` functions return. You
 * can use a handle at once: listeners are kept, and calls wait until it is ready. It keeps trying
 * through any outage, until you close it or it is refused for good.
 *
 * Each call returns its own handle, and handles with the same name share their state. `close()`
 * removes only what was added through this handle, and gives its pending calls a second to finish.
 * Closing the last handle leaves the room, topic or document.
 *
 * Every action on a closed handle fails with its `error`, or with `closed` if it has none. Reading
 * it and adding listeners stay harmless.
 */
export interface Handle extends Closable {
  readonly state: HandleState
  /**
   * Why the handle has closed, is not ready yet, or does not fully work. Undefined if all is well,
   * or if you closed the handle or the client yourself. If nobody listens to `state`, the first two
   * kinds are logged to the console.
   */
  readonly error: WaypostError | undefined
  /**
   * Resolves to the handle itself once it is ready, and rejects if it closes first. You need not
   * await it.
   *
   * @example
   * const { peers } = await room.ready
   */
  readonly ready: Promise<Handle>
  /**
   * Aborted when the handle closes, for whatever reason. Use it to stop the code that uses the
   * handle.
   *
   * @example
   * addEventListener('pointermove', ({ x, y }) => room.updatePresence({ x, y }), {
   *   signal: room.signal,
   * })
   */
  readonly signal: AbortSignal
  /**
   * Listens to changes of `state` and `error`, and returns a function that removes the listener.
   */
  readonly on: (
    event: 'state',
    listener: HandleEvents['state'],
    options?: ListenerOptions,
  ) => () => void
}
