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
 * The state of a handle's connection to the edge. `connecting` lasts until the first connection;
 * only a document can be open that early. While `reconnecting`, peers with a direct link stay
 * connected. `closed` is final.
 */
export type HandleState = 'connecting' | 'connected' | 'reconnecting' | 'closed'

/** The event that every handle emits. */
export interface HandleEvents {
  /**
   * Emitted when `state` or `error` changes. `closed` is the last event of every handle, whoever
   * closed it. The one exception is a document's `status`.
   */
  state(state: HandleState, error?: WaypostError): void
}

/**
 * What `join`, `openDocument`, `openTopic` and the other `open…` functions return. Each call
 * returns its own handle, and handles with the same name share their state. `close()` removes only
 * what was added through this handle, and gives its pending calls a second to finish. Closing the
 * last handle leaves the room, topic or document.
 *
 * Every action on a closed handle fails with its `error`, or with `closed` if it has none. Reading
 * it and adding listeners stay harmless.
 */
export interface Handle extends Closable {
  /** The state of the handle's connection to the edge. */
  readonly state: HandleState
  /**
   * Why the handle has closed or does not fully work. Undefined if all is well, or if you closed
   * the handle or the client yourself.
   */
  readonly error: WaypostError | undefined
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
