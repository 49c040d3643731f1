// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way (see base/handles.ts).
//
// The *thing* is what a feature opens, such as a topic or a document. All calls with the same key
// share it, and each gets its own *handle* on it. The thing's *resource* tracks its state and its
// handles, and ends when the last handle has closed.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { CallOptions, Handle, HandleEvents } from '../api.ts'
import { type HandleWithEvents, OpenHandle, Shared } from '../base/handles.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'
import type { FeatureHost } from './feature-host.ts'

/**
 * The shared side of a feature's handles. The feature reports to it with `setState`, `emit` and
 * `end`.
 */
export interface Resource<Events extends HandleEvents> extends Shared<Events> {
  /** Aborted when the resource ends, with the error that pending work should reject with. */
  readonly closed: AbortSignal
  /** Set by `create`. It runs when the resource ends, and reopening waits for its promise. */
  onEnd?: (error?: WaypostError) => unknown
  /** Set by `create`, if it can say why opening is taking too long. */
  timeoutError?: (timeoutMs: number | undefined) => Error
}

type Settings = Readonly<Record<string, unknown>>

export interface Opening<Events extends HandleEvents, Thing, Api> {
  /** Names the thing in error messages, as in "the topic 'news'". */
  readonly title: string
  /** Calls with the same key share one thing. */
  readonly key: string | Promise<string>
  readonly events: readonly (keyof Events & string)[]
  readonly limits: CallOptions
  /**
   * Options that belong to the thing rather than to a handle. Those that are not undefined must
   * equal the ones it was created with.
   */
  readonly settings?: Settings
  /** A handle whose closing also closes the new one, such as the room of an agreement. */
  readonly parent?: Pick<Handle, 'signal' | 'error'> | undefined
  /**
   * Creates the thing, and resolves once it is usable. It needs no timeout, because the resource
   * ends when all callers have given up.
   */
  create(resource: Resource<Events>): Promise<Thing>
  /** Builds the feature's part of one handle. */
  api(thing: Thing, handle: OpenHandle<Events>): Api | Promise<Api>
}

/** A thing that is open or being opened, and that later calls with the same key share. */
interface OpenThing {
  readonly resource: Pick<
    Resource<HandleEvents>,
    'state' | 'released' | 'closed' | 'end' | 'timeoutError'
  >
  readonly settings: Settings
  /** The result of `create`. */
  thing?: Promise<unknown>
}

/**
 * Opens a handle on the thing that `key` names, and creates the thing unless it is already open.
 *
 * @example
 * return openHandle(host, {
 *   title: `the poll '${name}'`, key: name, events: ['vote'], limits: options,
 *   create: (resource) => Poll.start(host, name, resource),
 *   api: (poll, handle) =>
 *     handle.guard({ vote: (choice, options) => poll.vote(choice, options) }, { vote: 1 }),
 * })
 */
export function openHandle<Events extends HandleEvents, Thing, Api extends object>(
  host: FeatureHost,
  opening: Opening<Events, Thing, Api>,
): Promise<Api & HandleWithEvents<Events>> {
  const { title, limits, parent, settings = {} } = opening
  const openThings = getOpenThings(host)
  const pendingKey = Promise.resolve(opening.key)
  pendingKey.catch(() => {}) // It is awaited below, unless the call has already failed.

  let entry: OpenThing | undefined

  // `callSignal` aborts if this call times out or is cancelled, or the client or parent closes.
  const open = async (callSignal: AbortSignal): Promise<Api & HandleWithEvents<Events>> => {
    const key = await pendingKey

    // `released` is a promise that exists once a thing has begun to close. It must have finished
    // closing before it is opened again.
    while (openThings.get(key)?.resource.released) {
      await openThings.get(key)?.resource.released
    }

    callSignal.throwIfAborted()

    const previous = openThings.get(key)
    const existing = previous?.resource.state === 'closed' ? undefined : previous
    if (existing !== undefined) {
      checkSameSettings(title, settings, existing.settings)
    }

    entry = existing ?? { resource: createResource(opening, openThings, key), settings }
    openThings.set(key, entry)

    // The handle closes if the caller gives up, or if its parent closes.
    const resource = entry.resource as Resource<Events>
    const handle = new OpenHandle(resource)
    callSignal.addEventListener('abort', () => void handle.close())
    parent?.signal.addEventListener('abort', () => void handle.close(parent.error), {
      signal: handle.signal,
    })

    // Only the first caller creates the thing.
    entry.thing ??= within(title, { timeoutMs: Infinity, closed: resource.closed }, () =>
      opening.create(resource),
    )

    try {
      const thing = (await entry.thing) as Thing
      const api = await opening.api(thing, handle)
      return handle.expose(api)
    } catch (error) {
      // If `create` has failed, the resource ends. If only `api` has, other handles stay open.
      await entry.thing.catch((failure) => {
        void resource.end(failure)
      })

      const hasResourceEnded = resource.released !== undefined
      await handle.close()

      // We have shared an earlier caller's `create`, and it has failed. The reason may be specific
      // to that caller, such as a used invitation, so we try again with our own arguments.
      if (existing !== undefined && hasResourceEnded) {
        return open(callSignal)
      }

      throw error
    }
  }

  const closed = parent ? AbortSignal.any([host.signal, parent.signal]) : host.signal
  const timeoutError = () => entry?.resource.timeoutError?.(limits.timeoutMs)

  return within(
    `opening ${title}`,
    { timeoutMs: limits.timeoutMs, signal: limits.signal, closed, timeoutError },
    open,
  )
}

function checkSameSettings(title: string, requested: Settings, existing: Settings): void {
  for (const [name, value] of Object.entries(requested)) {
    if (value !== undefined && value !== existing[name]) {
      throw new TypeError(
        `${title} is already open with another \`${name}\`; pass the same one each time`,
      )
    }
  }
}

function createResource<Events extends HandleEvents>(
  { title, events }: Pick<Opening<Events, unknown, unknown>, 'title' | 'events'>,
  openThings: Map<string, OpenThing>,
  key: string,
): Resource<Events> {
  const closing = new AbortController()
  const release = async (error?: WaypostError) => {
    closing.abort(error ?? resource.closedError())
    try {
      await resource.onEnd?.(error)
    } finally {
      if (openThings.get(key)?.resource === resource) {
        openThings.delete(key)
      }
    }
  }

  const resource: Resource<Events> = Object.assign(new Shared(title, events, release), {
    closed: closing.signal,
  })
  return resource
}

/** Returns the open things of a feature, by key. */
const getOpenThings = oncePer((host: FeatureHost) => {
  const openThings = new Map<string, OpenThing>()
  const endAll = () => {
    // `cause` is the error that has closed the client. It is undefined if the application did.
    const resources = [...openThings.values()].map(({ resource }) => resource)
    return Promise.all(resources.map((resource) => resource.end(host.signal.reason.cause)))
  }

  // The things end as soon as the client starts closing, and the client waits until they have.
  host.signal.addEventListener('abort', endAll)
  host.onClose(endAll)

  return openThings
})
