// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way (see base/handles.ts).
//
// All calls with the same key share one *instance* of what the feature opens, such as a topic or a
// document, and each call gets its own *handle* on it. A `Resource` tracks the instance's state and
// its handles, and ends when the last handle has closed.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Handle, HandleEvents } from '../api.ts'
import { type HandleWithEvents, OpenHandle, SharedResource } from '../base/handles.ts'
import { oncePer } from '../base/once-per.ts'
import { type CallLimits, within } from '../base/within.ts'
import type { FeatureHost } from './feature-host.ts'

/**
 * The shared side of a feature's handles. The feature reports to it with `setState`, `emit` and
 * `end`.
 */
export interface Resource<Events extends HandleEvents> extends SharedResource<Events> {
  /** Aborted when the resource ends, with the error that pending work should reject with. */
  readonly closed: AbortSignal
  /** Set by `create`. It runs when the resource ends, and reopening waits for its promise. */
  onEnd?: (error?: WaypostError) => unknown
  /** Set by `create`, if it can say why opening is taking too long. */
  timeoutError?: (timeoutMs: number | undefined) => Error
}

const DEFAULT_KEY = 'default'

type Settings = Readonly<Record<string, unknown>>

export interface Opening<Events extends HandleEvents, Instance, Api> {
  /** Names the instance in error messages, as in "the topic 'news'". */
  readonly title: string
  /** Calls with the same key share one instance. Without a key, all calls do. */
  readonly key?: string | Promise<string>
  /** The events that the handles emit besides `state`, if any. */
  readonly events?: readonly (keyof Events & string)[]
  /** The caller's timeout and signal, which apply to opening only. */
  readonly limits: Pick<CallLimits, 'timeoutMs' | 'signal'>
  /**
   * Options that belong to the instance rather than to a handle. Those that are not undefined
   * must be identical (`===`) to the ones it was created with.
   */
  readonly settings?: Settings
  /** Like `settings`, but for arrays and plain objects, which need only have the same content. */
  readonly settingsByValue?: Settings
  /** A handle whose closing also closes the new one, such as the room of an agreement. */
  readonly parent?: Pick<Handle, 'signal' | 'error'> | undefined
  /**
   * Creates the instance, and resolves once it is usable. It needs no timeout, because the
   * resource ends when all callers have given up.
   */
  create(resource: Resource<Events>): Promise<Instance>
  /** Builds the feature's part of one handle. */
  api(instance: Instance, handle: OpenHandle<Events>): Api | Promise<Api>
}

/** An instance that is open or being opened, and that later calls with the same key share. */
interface Entry {
  readonly resource: Pick<
    Resource<HandleEvents>,
    'state' | 'released' | 'closed' | 'end' | 'timeoutError'
  >
  readonly settings: Settings
  /** The result of `create`. */
  instance?: Promise<unknown>
}

/**
 * Opens a handle on the instance that `key` names, and creates that unless it is already open.
 *
 * @example
 * return openHandle(host, {
 *   title: `the poll '${name}'`, key: name, events: ['vote'], limits: options,
 *   create: (resource) => Poll.start(host, name, resource),
 *   api: (poll, handle) => ({
 *     vote: (choice, options) =>
 *       handle.guard('vote', options, (guarded) => poll.vote(choice, guarded)),
 *   }),
 * })
 */
export function openHandle<Events extends HandleEvents, Instance, Api extends object>(
  host: FeatureHost,
  opening: Opening<Events, Instance, Api>,
): Promise<Api & HandleWithEvents<Events>> {
  const { title, limits, parent } = opening
  const entries = getEntries(host)
  const settings = collectSettings(opening)
  const pendingKey = Promise.resolve(opening.key ?? DEFAULT_KEY)
  pendingKey.catch(() => {}) // It is awaited below, unless the call has already failed.

  let entry: Entry | undefined

  // `callSignal` aborts if this call times out or is cancelled, or the client or parent closes.
  const open = async (callSignal: AbortSignal): Promise<Api & HandleWithEvents<Events>> => {
    const key = await pendingKey

    // An instance that has begun to close must have finished before it is opened again.
    while (entries.get(key)?.resource.released) {
      await entries.get(key)?.resource.released
    }

    callSignal.throwIfAborted()
    entry = getOrAddEntry(entries, key, { ...opening, settings })

    const resource = entry.resource as Resource<Events>
    const handle = createHandle(resource, callSignal, parent)

    const isFirstCaller = entry.instance === undefined
    entry.instance ??= within(title, { timeoutMs: Infinity, closed: resource.closed }, () =>
      opening.create(resource),
    )

    try {
      const instance = (await entry.instance) as Instance
      return handle.expose(await opening.api(instance, handle))
    } catch (error) {
      // If `create` has failed, the resource ends. If only `api` has, other handles stay open.
      await entry.instance.catch((failure) => {
        void resource.end(failure)
      })

      const hasResourceEnded = resource.released !== undefined
      await handle.close()

      // An earlier caller's `create` may have failed for a reason that is specific to that caller,
      // such as a used invitation. So we try again with our own arguments.
      if (hasResourceEnded && !isFirstCaller) {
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

function getOrAddEntry<Events extends HandleEvents>(
  entries: Map<string, Entry>,
  key: string,
  opening: Opening<Events, unknown, unknown>,
): Entry {
  const { title, settings = {} } = opening

  const existing = entries.get(key)
  if (existing !== undefined && existing.resource.state !== 'closed') {
    checkSameSettings(title, settings, existing.settings)
    return existing
  }

  const entry = { resource: createResource(opening, entries, key), settings }
  entries.set(key, entry)
  return entry
}

/** The handle closes if the caller gives up on opening it, or if its parent closes. */
function createHandle<Events extends HandleEvents>(
  resource: Resource<Events>,
  callSignal: AbortSignal,
  parent: Opening<Events, unknown, unknown>['parent'],
): OpenHandle<Events> {
  const handle = new OpenHandle(resource)

  callSignal.addEventListener('abort', () => void handle.close())
  parent?.signal.addEventListener('abort', () => void handle.close(parent.error), {
    signal: handle.signal,
  })

  return handle
}

/** Returns all settings in a form that can be compared with `===`. */
function collectSettings(
  opening: Pick<Opening<HandleEvents, unknown, unknown>, 'settings' | 'settingsByValue'>,
): Settings {
  const settings = { ...opening.settings }
  for (const [name, value] of Object.entries(opening.settingsByValue ?? {})) {
    settings[name] = JSON.stringify(value)
  }

  return settings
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
  { title, events = [] }: Pick<Opening<Events, unknown, unknown>, 'title' | 'events'>,
  entries: Map<string, Entry>,
  key: string,
): Resource<Events> {
  const closing = new AbortController()
  const release = async (error?: WaypostError) => {
    closing.abort(error ?? resource.closedError())
    try {
      await resource.onEnd?.(error)
    } finally {
      if (entries.get(key)?.resource === resource) {
        entries.delete(key)
      }
    }
  }

  const resource: Resource<Events> = Object.assign(new SharedResource(title, events, release), {
    closed: closing.signal,
  })
  return resource
}

/** Returns the open instances of a feature, by key. */
const getEntries = oncePer((host: FeatureHost) => {
  const entries = new Map<string, Entry>()
  const endAll = () => {
    // `cause` is the error that has closed the client. It is undefined if the application did.
    const resources = [...entries.values()].map(({ resource }) => resource)
    return Promise.all(resources.map((resource) => resource.end(host.signal.reason.cause)))
  }

  // The instances end as soon as the client starts closing, and the client waits until they have.
  host.signal.addEventListener('abort', endAll)
  host.onClose(endAll)

  return entries
})
