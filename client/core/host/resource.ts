// A `Resource` is something that a feature has open, such as a topic or a document. All handles
// that the application opens under the same key share it (see open-handle.ts).

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { HandleEvents } from '../api.ts'
import { SharedResource } from '../base/handles.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'
import type { FeatureHost } from './feature-host.ts'

/** The options that all handles of a resource must agree on, in a form that `===` can compare. */
export type Settings = Readonly<Record<string, unknown>>

interface ResourceOptions<Events> {
  readonly title: string
  readonly events: readonly (keyof Events & string)[]
  readonly settings: Settings
  onReleased(): void
}

/**
 * The feature reports to its handles with the inherited `setState`, `emit` and `end`. The resource
 * also ends when its last handle closes.
 */
export class Resource<Events extends HandleEvents> extends SharedResource<Events> {
  readonly #closing = new AbortController()
  /** Aborted when the resource ends, with the error that pending work should reject with. */
  readonly closed: AbortSignal = this.#closing.signal
  /**
   * The feature may set this to clean up at the end. Opening the key again waits for its result.
   */
  onEnd?: (error?: WaypostError) => unknown
  /** The feature may set this if it can say why opening is taking too long. */
  timeoutError?: (timeoutMs: number | undefined) => Error
  readonly #settings: Settings
  #creation: Promise<unknown> | undefined

  constructor({ title, events, settings, onReleased }: ResourceOptions<Events>) {
    super(title, events, (error) => this.#release(error, onReleased))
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
    this.#closing.abort(this.closedError(error))

    try {
      await this.onEnd?.(error)
    } finally {
      onReleased()
    }
  }
}

/** Returns a feature's resources by key. Each of them stays listed until it has been released. */
export function getResources<Events extends HandleEvents>(
  host: FeatureHost,
): Map<string, Resource<Events>> {
  return getResourceMap(host) as Map<string, Resource<Events>>
}

const getResourceMap = oncePer((host: FeatureHost) => {
  const resources = new Map<string, Pick<Resource<HandleEvents>, 'end'>>()
  const endAll = () => {
    const ending = [...resources.values()].map((resource) => resource.end(host.error))
    return Promise.all(ending)
  }

  // The resources end as soon as the client starts closing, and the client waits until they have.
  host.signal.addEventListener('abort', endAll)
  host.onClose(endAll)

  return resources
})
