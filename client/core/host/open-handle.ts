// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way. If an application opens the topic 'news' twice, there are:
//
// - one *instance* of the feature's own class, which subscribes to the topic;
// - one `Resource`, through which that instance reports its state and events;
// - two *handles*, one for each call. The resource ends when both have closed.
//
// With `shareResource`, the handle exists at once and keeps trying. `openHandle` is for features
// that resolve to their handle once it is usable, and reject if that takes too long.

import type { Handle, HandleEvents, Waypost } from '../api.ts'
import { type HandleWithEvents, OpenHandle } from '../base/handles.ts'
import { type CallLimits, within } from '../base/within.ts'
import { getClientHandle } from '../client-handle.ts'
import type { FeatureHost } from './feature-host.ts'
import { getFeatureName } from './feature-registry.ts'
import { getResources, Resource, type Settings } from './resource.ts'

const DEFAULT_KEY = 'default'

/** What the handles with the same key have in common. */
interface SharingOptions<Events> {
  /** Names the instance in error messages, as in "the topic 'news'". */
  readonly title: string
  /** The events that the handles emit besides `state`, if any. */
  readonly events?: readonly (keyof Events & string)[]
  /**
   * Options that belong to the instance rather than to a handle. Those that are not undefined
   * must be identical (`===`) to the ones it was created with.
   */
  readonly settings?: Settings
  /** Like `settings`, but for arrays and plain objects, which need only have the same content. */
  readonly settingsByValue?: Settings
}

export interface ShareOptions<Events extends HandleEvents, Instance>
  extends SharingOptions<Events> {
  /** Calls with the same key share one instance. It begins with the feature's name. */
  readonly key: string
  /**
   * Creates the instance, which starts its work once the client is ready, and `predecessor` has
   * resolved. That is set while an earlier instance with this key is still closing.
   */
  create(resource: Resource<Events>, predecessor: Promise<unknown> | undefined): Instance
}

/**
 * Returns the instance that `key` names with its resource, and creates both unless they are open.
 * The caller adds a handle with `new OpenHandle(resource)`. The client need not have started.
 */
export function shareResource<Events extends HandleEvents, Instance>(
  waypost: Waypost,
  options: ShareOptions<Events, Instance>,
): { readonly resource: Resource<Events>; readonly instance: Instance } {
  const earlier = getResources<Events>(waypost).get(options.key)
  const existing = findResource(waypost, options.key, options)
  const resource = existing ?? addResource(waypost, options.key, options)

  // If closing the predecessor fails, its own `close()` reports that.
  const predecessor = earlier?.whenReleased?.catch(() => {})
  resource.instance ??= options.create(resource, predecessor)

  return { resource, instance: resource.instance as Instance }
}

/** Returns the resource that earlier calls have opened, and throws if its settings differ. */
function findResource<Events extends HandleEvents>(
  waypost: Waypost,
  key: string,
  options: SharingOptions<Events>,
): Resource<Events> | undefined {
  // A feature can report `closed` without ending the resource. We then start a new one.
  const resource = getResources<Events>(waypost).get(key)
  if (resource === undefined || resource.state === 'closed' || resource.closed.aborted) {
    return undefined
  }

  resource.checkSettings(toComparableSettings(options))
  return resource
}

function addResource<Events extends HandleEvents>(
  waypost: Waypost,
  key: string,
  options: SharingOptions<Events>,
): Resource<Events> {
  const { title, events = [] } = options
  const resources = getResources<Events>(waypost)
  const onReleased = () => {
    if (resources.get(key) === resource) {
      resources.delete(key)
    }
  }

  const client = getClientHandle(waypost, title)
  const settings = toComparableSettings(options)
  const resource = new Resource<Events>({ title, events, settings, client, onReleased })
  resources.set(key, resource)

  return resource
}

export interface OpenOptions<Events extends HandleEvents, Instance, Api>
  extends SharingOptions<Events> {
  /** Calls with the same key share one instance. Without a key, all calls do. */
  readonly key?: string | Promise<string>
  /** The caller's timeout and signal, which apply to opening only. */
  readonly limits: Pick<CallLimits, 'timeoutMs' | 'signal'>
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
  options: OpenOptions<Events, Instance, Api>,
): Promise<Api & HandleWithEvents<Events>> {
  const { title, limits, parent } = options
  const { timeoutMs, signal } = limits
  const call = new OpenCall(host, options)

  const closed = parent ? AbortSignal.any([host.signal, parent.signal]) : host.signal
  const timeoutError = () => call.explainTimeout(timeoutMs)

  // `callSignal` aborts if this call times out or is cancelled, or the client or parent closes.
  return within(`opening ${title}`, { timeoutMs, signal, closed, timeoutError }, (callSignal) =>
    call.run(callSignal),
  )
}

/** One call of `openHandle`. */
class OpenCall<Events extends HandleEvents, Instance, Api extends object> {
  readonly #waypost: Waypost
  readonly #options: OpenOptions<Events, Instance, Api>
  readonly #key: Promise<string>
  /** The resource that this call is waiting for, once it knows which. */
  #awaitedResource: Resource<Events> | undefined

  constructor(host: FeatureHost, options: OpenOptions<Events, Instance, Api>) {
    this.#waypost = host.waypost
    this.#options = options
    this.#key = Promise.resolve(options.key ?? DEFAULT_KEY).then(
      (key) => `${getFeatureName(host)} ${key}`,
    )

    // A call that is cancelled before `run` never awaits the key. Avoid an unhandled rejection.
    this.#key.catch(() => {})
  }

  /** Returns the feature's own error for a timeout, if it knows why opening takes so long. */
  explainTimeout(timeoutMs: number | undefined): Error | undefined {
    return this.#awaitedResource?.timeoutError?.(timeoutMs)
  }

  /** Adds a handle to the key's resource. The loop repeats if another caller's `create` fails. */
  async run(signal: AbortSignal): Promise<Api & HandleWithEvents<Events>> {
    const key = await this.#key
    const resources = getResources<Events>(this.#waypost)

    for (;;) {
      // `whenReleased` is set once a resource has begun to end. It must finish before we reopen it.
      while (resources.get(key)?.whenReleased !== undefined) {
        await resources.get(key)?.whenReleased
      }

      signal.throwIfAborted()

      const existing = findResource(this.#waypost, key, this.#options)
      const resource = existing ?? addResource(this.#waypost, key, this.#options)
      this.#awaitedResource = resource
      const handle = this.#addHandle(resource, signal)

      try {
        const instance = await resource.createOnce(() => this.#options.create(resource))
        const api = await this.#options.api(instance, handle)
        resource.setState(resource.state, resource.error, true)

        return handle.expose(api)
      } catch (error) {
        // A failure of `create` has ended the resource. If only `api` failed, other handles go on.
        const hasResourceEnded = resource.whenReleased !== undefined
        await handle.close()

        // An earlier caller's `create` may have failed for a reason that is specific to that
        // caller, such as a used invitation. So we try again with our own arguments.
        const mayRetry = hasResourceEnded && existing !== undefined
        if (!mayRetry) {
          throw error
        }
      }
    }
  }

  /** The handle closes if the caller gives up on opening it, or if its parent closes. */
  #addHandle(resource: Resource<Events>, signal: AbortSignal): OpenHandle<Events> {
    const { parent } = this.#options
    const handle = new OpenHandle(resource)

    signal.addEventListener('abort', () => void handle.close())
    parent?.signal.addEventListener('abort', () => void handle.close(parent.error), {
      signal: handle.signal,
    })

    return handle
  }
}

/** Merges both kinds of settings into a form that `===` can compare. */
function toComparableSettings(
  options: Pick<SharingOptions<object>, 'settings' | 'settingsByValue'>,
): Settings {
  const settings = { ...options.settings }
  for (const [name, value] of Object.entries(options.settingsByValue ?? {})) {
    settings[name] = JSON.stringify(value)
  }

  return settings
}
