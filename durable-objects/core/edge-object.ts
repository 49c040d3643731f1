// `EdgeObject` is the base class of the edge's Durable Objects, except for rooms. When an object
// starts, it lets each enabled feature (an optional part of the edge, such as backups) attach a part
// to it.

import { DurableObject } from 'cloudflare:workers'
import { deployment } from './deployment.ts'
import type { ObjectPart } from './feature.ts'
import { refuseNewerFormat } from './storage-format.ts'

export class EdgeObject<Settings> extends DurableObject<Settings> {
  /** Each feature's part of this object, keyed by feature name. */
  readonly #parts = new Map<string, ObjectPart>()

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    refuseNewerFormat(ctx.storage)

    for (const { name, createPart } of deployment.features) {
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

  timed(method: string, args: readonly unknown[]): Promise<TimedAnswer> {
    return timeCall(this, method, args)
  }
}

/**
 * Calls one of an object's methods by name, and measures how long it takes. In a traced request,
 * the Worker makes its RPC calls through the object's `timed`, and turns the times into a span.
 */
export async function timeCall(
  object: object,
  method: string,
  args: readonly unknown[],
): Promise<TimedAnswer> {
  const beganAtMs = Date.now()
  const implementation: unknown = Reflect.get(object, method)
  if (typeof implementation !== 'function') {
    throw new TypeError(`this object has no method ${method}`)
  }

  const answer: unknown = await implementation.apply(object, [...args])
  return { answer, beganAtMs, endedAtMs: Date.now() }
}

export interface TimedAnswer {
  readonly answer: unknown
  readonly beganAtMs: number
  readonly endedAtMs: number
}
