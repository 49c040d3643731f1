// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way. If an application opens the topic 'news' twice, there are:
//
// - one instance of the feature's own class, which subscribes to the topic;
// - one `Resource`, through which that instance reports its state and events;
// - two handles, one for each call. The resource ends when both have closed.
//
// With `shareResource`, the handle exists at once and keeps trying. `openHandle` is for features
// that resolve to their handle once it is usable, and reject if that takes too long.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Handle, HandleEvents, Waypost } from '../core/api.ts'
import {
  delayClose,
  type HandleWithEvents,
  OpenHandle,
  SharedResource,
  type Starter,
} from '../core/base/handles.ts'
import { oncePer } from '../core/base/once-per.ts'
import { type CallLimits, within } from '../core/base/within.ts'
import { getClientHandle } from '../runtime/client.ts'
import type { FeatureHost } from './feature-host.ts'
import { getFeatureName } from './feature-registry.ts'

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

interface ShareOptions<Events extends HandleEvents, Instance> extends SharingOptions<Events> {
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

interface OpenOptions<Events extends HandleEvents, Instance, Api> extends SharingOptions<Events> {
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
  const closed = parent ? AbortSignal.any([host.signal, parent.signal]) : host.signal

  // A call that is cancelled at once never awaits the key, so we avoid an unhandled rejection.
  const pendingKey = Promise.resolve(options.key ?? DEFAULT_KEY).then(
    (key) => `${getFeatureName(host)} ${key}`,
  )
  pendingKey.catch(() => {})

  // The feature may know why opening takes so long.
  let awaitedResource: Resource<Events> | undefined
  const timeoutError = () => awaitedResource?.timeoutError?.(timeoutMs)

  /** The loop repeats if another caller's `create` fails. */
  async function open(callSignal: AbortSignal): Promise<Api & HandleWithEvents<Events>> {
    const key = await pendingKey
    const resources = getResources<Events>(host.waypost)

    for (;;) {
      // `whenReleased` is set once a resource has begun to end. It must finish before we reopen it.
      while (resources.get(key)?.whenReleased !== undefined) {
        await resources.get(key)?.whenReleased
      }

      callSignal.throwIfAborted()

      const existing = findResource(host.waypost, key, options)
      const resource = existing ?? addResource(host.waypost, key, options)
      awaitedResource = resource
      const handle = addHandle(resource, callSignal, parent)

      try {
        const instance = await resource.createOnce(() => options.create(resource))
        const api = await options.api(instance, handle)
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

  // `callSignal` aborts if this call times out or is cancelled, or the client or parent closes.
  return within(`opening ${title}`, { timeoutMs, signal, closed, timeoutError }, open)
}

/** The handle closes if the caller gives up on opening it, or if its parent closes. */
function addHandle<Events extends HandleEvents>(
  resource: Resource<Events>,
  signal: AbortSignal,
  parent: Pick<Handle, 'signal' | 'error'> | undefined,
): OpenHandle<Events> {
  const handle = new OpenHandle(resource)

  signal.addEventListener('abort', () => void handle.close())
  parent?.signal.addEventListener('abort', () => void handle.close(parent.error), {
    signal: handle.signal,
  })

  return handle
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

// ---- resources ----------------------------------------------------------------------------------

/** The options that all handles of a resource must agree on, in a form that `===` can compare. */
type Settings = Readonly<Record<string, unknown>>

interface ResourceOptions<Events> {
  readonly title: string
  readonly events: readonly (keyof Events & string)[]
  readonly settings: Settings
  readonly client: Starter
  onReleased(): void
}

/**
 * The feature reports to its handles with the inherited `setState`, `emit` and `end`. The resource
 * also ends when its last handle closes.
 */
export class Resource<Events extends HandleEvents> extends SharedResource<Events> {
  /**
   * The feature may set this to clean up at the end. Opening the key again waits for its result.
   */
  onEnd?: (error?: WaypostError) => unknown
  /** The feature's own object, if the resource comes from `shareResource`. */
  instance: unknown
  readonly #settings: Settings
  #creation: Promise<unknown> | undefined

  constructor({ title, events, settings, client, onReleased }: ResourceOptions<Events>) {
    super(title, events, (error) => this.#release(error, onReleased), client)
    this.#settings = settings
  }

  /** Throws if a later caller asks for other settings than the first one did. */
  checkSettings(requested: Settings): void {
    for (const [name, value] of Object.entries(requested)) {
      if (value !== undefined && value !== this.#settings[name]) {
        throw new TypeError(
          `${this.title} is already open with another \`${name}\`; pass the same one each time`,
        )
      }
    }
  }

  /** Runs the first caller's `create`, and shares its result. If it fails, the resource ends. */
  createOnce<Instance>(create: () => Promise<Instance>): Promise<Instance> {
    if (this.#creation === undefined) {
      // Each caller has its own timeout, so this gives up only when the resource ends.
      this.#creation = within(this.title, { timeoutMs: Infinity, closed: this.closed }, create)
      this.#creation.catch((error) => {
        void this.end(error)
      })
    }

    return this.#creation as Promise<Instance>
  }

  async #release(error: WaypostError | undefined, onReleased: () => void): Promise<void> {
    try {
      await this.onEnd?.(error)
    } finally {
      onReleased()
    }
  }
}

/** Returns a client's resources by key. Each of them stays listed until it has been released. */
function getResources<Events extends HandleEvents>(
  waypost: Waypost,
): Map<string, Resource<Events>> {
  return getResourceMap(waypost) as Map<string, Resource<Events>>
}

const getResourceMap = oncePer((waypost: Waypost) => {
  const resources = new Map<string, Pick<Resource<HandleEvents>, 'end'>>()

  // The resources end as soon as the client starts closing, and the client waits until they have.
  waypost.signal.addEventListener('abort', () => {
    for (const resource of [...resources.values()]) {
      delayClose(waypost, resource.end(waypost.error))
    }
  })

  return resources
})
