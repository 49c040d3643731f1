// `EdgeObject` is the base class of all the edge's Durable Objects. When an object starts, it lets
// each enabled feature (an optional part of the edge, such as backups) attach a part to it.

import { DurableObject } from 'cloudflare:workers'
import type { ObjectFeature, ObjectPart } from './feature.ts'

export class EdgeObject<Settings> extends DurableObject<Settings> {
  /**
   * The enabled features. They are added at startup by workers/index.ts, or by the entry points of
   * `waypost/edge`.
   */
  static readonly features: ObjectFeature[] = []
  /** Each feature's part of this object, keyed by feature name. */
  readonly #parts = new Map<string, ObjectPart>()

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    for (const { name, createPart } of EdgeObject.features) {
      const objectClass = new.target
      const part = createPart?.(ctx, env, objectClass)
      if (part !== undefined) {
        this.#parts.set(name, part)
      }
    }
  }

  /** Forwards a request from the Worker to a feature's part of this object. */
  requestFeature(feature: string, query: unknown): unknown {
    return this.#parts.get(feature)?.onWorkerRequest?.(query)
  }

  /**
   * Calls one of this object's methods by name, and measures how long it takes. In a traced
   * request, the Worker makes its RPC calls through this method, and turns the times into a span.
   */
  async timed(method: string, args: readonly unknown[]): Promise<TimedAnswer> {
    const beganAtMs = Date.now()
    const implementation: unknown = Reflect.get(this, method)
    if (typeof implementation !== 'function') {
      throw new TypeError(`this object has no method ${method}`)
    }

    const answer: unknown = await implementation.apply(this, [...args])
    return { answer, beganAtMs, endedAtMs: Date.now() }
  }
}

interface TimedAnswer {
  readonly answer: unknown
  readonly beganAtMs: number
  readonly endedAtMs: number
}
