// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way. If an application opens the topic 'news' twice, there are:
//
// - one *instance* of the feature's own class, which subscribes to the topic;
// - one `Resource`, through which that instance reports its state and events;
// - two *handles*, one for each call. The resource ends when both have closed.

import type { Handle, HandleEvents } from '../api.ts'
import { type HandleWithEvents, OpenHandle } from '../base/handles.ts'
import { type CallLimits, within } from '../base/within.ts'
import type { FeatureHost } from './feature-host.ts'
import { getResources, Resource, type Settings } from './resource.ts'

const DEFAULT_KEY = 'default'

export interface OpenOptions<Events extends HandleEvents, Instance, Api> {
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
  const call = new OpenCall(getResources<Events>(host), options)

  const closed = parent ? AbortSignal.any([host.signal, parent.signal]) : host.signal
  const timeoutError = () => call.explainTimeout(timeoutMs)

  // `callSignal` aborts if this call times out or is cancelled, or the client or parent closes.
  return within(`opening ${title}`, { timeoutMs, signal, closed, timeoutError }, (callSignal) =>
    call.run(callSignal),
  )
}

/** One call of `openHandle`. */
class OpenCall<Events extends HandleEvents, Instance, Api extends object> {
  readonly #resources: Map<string, Resource<Events>>
  readonly #options: OpenOptions<Events, Instance, Api>
  readonly #settings: Settings
  readonly #key: Promise<string>
  /** The resource that this call is waiting for, once it knows which. */
  #awaitedResource: Resource<Events> | undefined

  constructor(
    resources: Map<string, Resource<Events>>,
    options: OpenOptions<Events, Instance, Api>,
  ) {
    this.#resources = resources
    this.#options = options
    this.#settings = toComparableSettings(options)
    this.#key = Promise.resolve(options.key ?? DEFAULT_KEY)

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

    for (;;) {
      // `whenReleased` is set once a resource has begun to end. It must finish before we reopen it.
      while (this.#resources.get(key)?.whenReleased !== undefined) {
        await this.#resources.get(key)?.whenReleased
      }

      signal.throwIfAborted()

      const existing = this.#findResource(key)
      const resource = existing ?? this.#addResource(key)
      this.#awaitedResource = resource
      const handle = this.#addHandle(resource, signal)

      try {
        const instance = await resource.createOnce(() => this.#options.create(resource))
        return handle.expose(await this.#options.api(instance, handle))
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

  /** Returns the resource that earlier calls have opened, and throws if its settings differ. */
  #findResource(key: string): Resource<Events> | undefined {
    // A feature can report `closed` without ending the resource. We then start a new one.
    const resource = this.#resources.get(key)
    if (resource === undefined || resource.state === 'closed') {
      return undefined
    }

    resource.checkSettings(this.#settings)
    return resource
  }

  #addResource(key: string): Resource<Events> {
    const { title, events = [] } = this.#options
    const onReleased = () => {
      if (this.#resources.get(key) === resource) {
        this.#resources.delete(key)
      }
    }

    const resource = new Resource<Events>({ title, events, settings: this.#settings, onReleased })
    this.#resources.set(key, resource)
    return resource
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
function toComparableSettings(options: {
  settings?: Settings
  settingsByValue?: Settings
}): Settings {
  const settings = { ...options.settings }
  for (const [name, value] of Object.entries(options.settingsByValue ?? {})) {
    settings[name] = JSON.stringify(value)
  }

  return settings
}
