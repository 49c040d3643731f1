// A `Resource` is something that a feature has open, such as a topic or a document. All handles
// that the application opens under the same key share it (see open-handle.ts).

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { HandleEvents, Waypost } from '../api.ts'
import { delayClose, SharedResource, type Starter } from '../base/handles.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'

/** The options that all handles of a resource must agree on, in a form that `===` can compare. */
export type Settings = Readonly<Record<string, unknown>>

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
export function getResources<Events extends HandleEvents>(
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
