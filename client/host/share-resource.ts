// Implements the `open…` functions of features, so that they all share, wait, fail and close in the
// same way. If an application opens the topic 'news' twice, there are:
//
// - one instance of the feature's own class, which subscribes to the topic;
// - one `Resource`, through which that instance reports its state and events;
// - two handles, one for each call. The resource ends when both have closed.
//
// A handle exists at once. It waits for the client or its parent, and then takes the steps `start`,
// `attach` and `load`. Until it is ready, its calls wait, and its `error` says what holds it up.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { copyValue } from '../../protocol/core/base/formats/cbor.ts'
import type { BaseWaypost, CallOptions, Handle, HandleEvents } from '../core/api.ts'
import { setDeadline } from '../core/base/deadline.ts'
import {
  delayClose,
  getOpenHandle,
  OpenHandle,
  SharedResource,
  type Starter,
} from '../core/base/handles.ts'
import { keepTrying } from '../core/base/keep-trying.ts'
import { oncePer } from '../core/base/once-per.ts'
import { type Client, getClientEarly } from '../runtime/client.ts'

/** A wait that takes longer than this is unusual, so the handles show its reason. */
const SILENT_WAIT_MS = 10_000

type Key = string | symbol

interface ShareOptions<Events extends HandleEvents, Instance> {
  /**
   * Calls with the same key share one instance. It begins with the feature's name. A new symbol
   * gives the call an instance of its own.
   */
  readonly key: Key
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
  /**
   * The handle waits for this one, such as a room, and closes with it. The parents of one key must
   * be handles of the same thing. Default: the client.
   */
  readonly parent?: Pick<Handle, 'signal'>
  /**
   * True if the instance calls `resource.setState` itself, and so decides when it is ready.
   * Otherwise it is ready after `load`, and then has the state of its parent.
   */
  readonly hasOwnState?: boolean
  /**
   * Creates the instance once the parent is ready. If it throws, all handles close with that error.
   * A feature that must begin before the client is ready sets `resource.instance` itself instead.
   */
  start?(resource: Resource<Events>): Instance | Promise<Instance>
  /** Runs for each handle. Listen to the parent here, because each caller may have its own. */
  attach?(instance: Instance, handle: OpenHandle<Events>): void
  /** Gets what the instance needs to be ready. It is repeated after a temporary failure. */
  load?(instance: Instance): Promise<unknown>
}

/**
 * Returns a new handle on the instance that `key` names, and starts that unless it is already open.
 *
 * @example
 * const handle = shareResource(waypost, {
 *   key: `poll ${name}`, title: `the poll '${name}'`, events: ['vote'],
 *   start: (resource) => new Poll(getFeatureHost(waypost, 'poll'), name, resource),
 * })
 * const vote = (choice, limits) =>
 *   handle.call('vote', limits, (poll, guarded) => poll.vote(choice, guarded))
 * return handle.expose({ vote }, options)
 */
export function shareResource<Events extends HandleEvents, Instance>(
  waypost: BaseWaypost,
  options: ShareOptions<Events, Instance>,
): FeatureHandle<Events, Instance> {
  const { parent = waypost, title } = options
  const client = getClientEarly(waypost, title)
  const openParent = parent instanceof OpenHandle ? parent : getOpenHandle(parent, title)
  const resource = findOrAddResource(client, openParent.resource, options)

  return new FeatureHandle(resource, openParent, options)
}

function findOrAddResource<Events extends HandleEvents>(
  client: Client,
  parent: SharedResource<HandleEvents>,
  options: ShareOptions<Events, unknown>,
): Resource<Events> {
  const { key, title, events = [] } = options
  const resources = getResources<Events>(client.api)
  const settings = toComparableSettings(options)

  // A listener may reopen a room before all handles that depend on the old one have closed.
  resources.get(key)?.endIfOrphaned()

  // A feature can report `closed` without ending the resource. We then start a new one.
  const earlier = resources.get(key)
  if (earlier !== undefined && earlier.state !== 'closed' && !earlier.closed.aborted) {
    earlier.checkSettings(settings)
    return earlier
  }

  const onReleased = () => {
    if (resources.get(key) === resource) {
      resources.delete(key)
    }
  }

  // If closing the predecessor fails, its own `close()` reports that.
  const predecessor = earlier?.whenReleased?.catch(() => {})
  const resource = new Resource<Events>({
    title,
    events,
    settings,
    client,
    parent,
    predecessor,
    onReleased,
  })
  resources.set(key, resource)

  return resource
}

/** Merges both kinds of settings into a form that `===` can compare. */
function toComparableSettings(
  options: Pick<ShareOptions<HandleEvents, unknown>, 'settings' | 'settingsByValue'>,
): Settings {
  const settings = { ...options.settings }
  for (const [name, value] of Object.entries(options.settingsByValue ?? {})) {
    settings[name] = JSON.stringify(value)
  }

  return settings
}

// ---- handles ------------------------------------------------------------------------------------

/** The feature's side of a handle. `expose` makes the object that the application gets. */
export class FeatureHandle<Events extends HandleEvents, Instance> extends OpenHandle<Events> {
  declare readonly resource: Resource<Events>
  readonly #parent: OpenHandle

  constructor(
    resource: Resource<Events>,
    parent: OpenHandle,
    steps: ShareOptions<Events, Instance>,
  ) {
    super(resource)
    this.#parent = parent

    if (steps.start !== undefined) {
      this.#followParent().then(
        () => this.#open(steps).catch((error) => void resource.end(error)),
        () => {}, // The handle has closed first.
      )
    }
  }

  /** Undefined until `start` has finished. */
  get instance(): Instance | undefined {
    return this.resource.instance as Instance | undefined
  }

  /**
   * Like `guard`, but first waits until the handle is ready, for as long as the options allow.
   * `work` gets the time that is left, and has to apply it, usually with `within`.
   */
  call<Options extends CallOptions, Result>(
    what: string,
    options: Options | undefined,
    work: (instance: Instance, guarded: Options) => Promise<Result>,
  ): Promise<Result> {
    const run = async (limits?: Options) => work(this.instance as Instance, limits as Options)

    return this.guard(what, options, (limits) => this.resource.whenReady(what, limits, run))
  }

  /** Copies a call's argument if the call has to wait, because the caller may then change it. */
  preserve<Value>(value: Value, name: string): Value {
    return this.resource.isReady ? value : copyValue(value, name)
  }

  /** Closes us with the parent, and resolves once that is ready. Rejects if we close first. */
  #followParent(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.addCleanup(() => reject(this.signal.reason))

      this.#parent.follow(this.signal, ({ state, error, isReady }) => {
        if (state === 'closed') {
          void this.close(error)
        } else if (isReady) {
          resolve()
        } else if (error !== undefined) {
          this.resource.setFailure(error)
        }
      })
    })
  }

  /** The first handle to reach `start` or `load` runs it for all. Any may close along the way. */
  async #open({ start, attach, load, hasOwnState }: ShareOptions<Events, Instance>): Promise<void> {
    const { resource, signal } = this

    await resource.predecessor
    if (signal.aborted) {
      return
    }

    resource.starting ??= new Promise((resolve) => resolve(start?.(resource)))
    const instance = (await resource.starting) as Instance
    resource.instance = instance
    if (signal.aborted) {
      return
    }

    attach?.(instance, this)

    if (load !== undefined) {
      resource.loading ??= resource.keepTrying(() => load(instance))
      await resource.loading
    }

    if (!hasOwnState) {
      this.#parent.follow(signal, ({ state, error }) => resource.setState(state, error, true))
    }
  }
}

// ---- resources ----------------------------------------------------------------------------------

/** The options that all handles of a resource must agree on, in a form that `===` can compare. */
type Settings = Readonly<Record<string, unknown>>

interface ResourceOptions<Events> {
  readonly title: string
  readonly events: readonly (keyof Events & string)[]
  readonly settings: Settings
  readonly client: Starter
  readonly parent: SharedResource<HandleEvents>
  readonly predecessor: Promise<unknown> | undefined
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
  /** The feature's own object. */
  instance: unknown
  /** The results of the feature's `start` and `load`, once a handle has called them. */
  starting: Promise<unknown> | undefined
  loading: Promise<unknown> | undefined
  /** Set if an earlier resource with this key was still closing. Resolves once it has. */
  readonly predecessor: Promise<unknown> | undefined
  readonly #settings: Settings
  readonly #parent: SharedResource<HandleEvents>

  constructor(options: ResourceOptions<Events>) {
    const { title, events, settings, client, parent, predecessor, onReleased } = options
    super(title, events, (error) => this.#release(error, onReleased), client)
    this.#settings = settings
    this.#parent = parent
    this.predecessor = predecessor
  }

  endIfOrphaned(): void {
    if (this.#parent.closed.aborted) {
      void this.end(this.#parent.error)
    }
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

  /** Repeats a step of opening after temporary failures, which the handles show meanwhile. */
  keepTrying<Value>(attempt: () => Promise<Value>): Promise<Value> {
    return keepTrying(attempt, this.closed, (error) => this.setFailure(error))
  }

  /** Waits for a step of opening that can stall without failing. If so, the handles show why. */
  async waitFor<Value>(step: Promise<Value>, explain: () => WaypostError): Promise<Value> {
    const limits = { timeoutMs: SILENT_WAIT_MS, signal: this.closed }
    const cancelDeadline = setDeadline(limits, (reason) => {
      if (reason === 'timeout') {
        this.setFailure(explain())
      }
    })
    this.timeoutError = explain

    try {
      return await step
    } finally {
      cancelDeadline()
      this.timeoutError = () => undefined
    }
  }

  async #release(error: WaypostError | undefined, onReleased: () => void): Promise<void> {
    try {
      await this.onEnd?.(error)
    } finally {
      // If we never started, our successor must still wait for our predecessor.
      await this.predecessor
      onReleased()
    }
  }
}

/** Returns a client's resources by key. Each of them stays listed until it has been released. */
function getResources<Events extends HandleEvents>(
  waypost: BaseWaypost,
): Map<Key, Resource<Events>> {
  return getResourceMap(waypost) as Map<Key, Resource<Events>>
}

const getResourceMap = oncePer((waypost: BaseWaypost) => {
  const resources = new Map<Key, Pick<Resource<HandleEvents>, 'end'>>()

  // The resources end as soon as the client starts closing, and the client waits until they have.
  waypost.signal.addEventListener('abort', () => {
    for (const resource of [...resources.values()]) {
      delayClose(waypost, resource.end(waypost.error))
    }
  })

  return resources
})
