// Event listeners for the public API. A listener that throws affects neither the other listeners
// nor the client. Its error goes to `report`, which the client uses for all errors that come from
// the application's callbacks.

import type { ListenerOptions } from '../api.ts'
import { checkOptions, refuseUnknown } from './options.ts'

// biome-ignore lint/suspicious/noExplicitAny: one map holds the listeners of all events
type Listener = (...args: any[]) => unknown
type ArgumentsOf<T> = T extends (...args: infer Args) => unknown ? Args : never

/** A sentinel that stands in for a listener's result if the listener threw or rejected. */
export const FAILED = Symbol('failed')

export class Listeners<Events extends object> {
  readonly #owner: string
  /** Each listener is stored under the function that removes it, so it can be added twice. */
  readonly #listeners: ReadonlyMap<keyof Events, Map<() => void, Listener>>

  /** `owner` is the object's name in error messages, such as 'room'. */
  constructor(owner: string, events: readonly (keyof Events & string)[]) {
    this.#owner = owner
    this.#listeners = new Map(events.map((event) => [event, new Map()]))
  }

  /** Returns a function that removes the listener. */
  add<Name extends keyof Events>(
    event: Name,
    listener: Events[Name],
    options?: ListenerOptions,
  ): () => void {
    const listeners = this.#listeners.get(event)
    if (listeners === undefined && event === 'message') {
      throw new TypeError(
        `${this.#owner}.on: messages arrive on a channel, so listen to channel(name)`,
      )
    }

    if (listeners === undefined) {
      const knownEvents = [...this.#listeners.keys()].map(String)
      refuseUnknown(`${this.#owner}.on: unknown event`, String(event), knownEvents)
    }

    if (typeof listener !== 'function') {
      throw new TypeError(`${this.#owner}.on: the listener must be a function`)
    }

    checkOptions(`${this.#owner}.on`, options, ['signal'])

    const signal = options?.signal
    const remove = () => {
      signal?.removeEventListener('abort', remove)
      listeners.delete(remove)
    }

    if (!signal?.aborted) {
      signal?.addEventListener('abort', remove)
      listeners.set(remove, listener as Listener)
    }

    return remove
  }

  has(event: keyof Events): boolean {
    return Boolean(this.#listeners.get(event)?.size)
  }

  /** Calls the listeners and returns their results. Promises among the results never reject. */
  emit<Name extends keyof Events>(event: Name, ...args: ArgumentsOf<Events[Name]>): unknown[] {
    return this.emitWith(report, event, ...args)
  }

  /** Like `emit`, but passes the listeners' errors to `onError`. */
  emitWith<Name extends keyof Events>(
    onError: (error: unknown) => typeof FAILED,
    event: Name,
    ...args: ArgumentsOf<Events[Name]>
  ): unknown[] {
    // The listeners are copied, because a listener may add or remove others.
    const listeners = [...(this.#listeners.get(event)?.values() ?? [])]

    return listeners.map((listener) => {
      try {
        const result = listener(...args)
        return isThenable(result) ? Promise.resolve(result).catch(onError) : result
      } catch (error) {
        return onError(error)
      }
    })
  }
}

/** Also recognizes promises from third-party libraries. */
export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as { then?: unknown } | null | undefined)?.then === 'function'
}

/**
 * When a request is cancelled, we abort the signal that its listener got, and add the reason to
 * this set. A listener that then throws that reason, for example from `fetch`, has no bug, so
 * `report` ignores it.
 */
export const cancellations = new WeakSet<object>()

function isCancellation(error: unknown): boolean {
  const cause = (error as Error | undefined)?.cause
  return cancellations.has(error as Error) || cancellations.has(cause as Error)
}

/** Like `report`, but raises no uncaught error. Use it for errors that a peer can cause. */
export function logToConsole(error: unknown): typeof FAILED {
  if (!isCancellation(error)) {
    // biome-ignore lint/suspicious/noConsole: the developer has no other way to see this error
    console.error(error)
  }

  return FAILED
}

/**
 * Reports an error from the application's code to the platform as an uncaught error. Returns
 * `FAILED`, so that it can serve as a `catch` handler.
 */
export function report(error: unknown): typeof FAILED {
  if (isCancellation(error)) {
    return FAILED
  }

  if (typeof reportError === 'function') {
    reportError(error)
  } else {
    // Node has no `reportError`. Throwing outside the caller's stack has the same effect.
    queueMicrotask(() => {
      throw error
    })
  }

  return FAILED
}
