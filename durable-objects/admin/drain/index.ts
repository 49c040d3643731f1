// The service that stores whether the deployment is being drained.

import { DRAIN_NOTICE_MS } from '../../../protocol/admin/drain/limits.ts'
import type { ObjectFeature } from '../../core/feature.ts'

const LEAVE_AT = 'leaveAtMs'

export class DrainSwitch {
  readonly #kv: SyncKvStorage

  constructor(ctx: DurableObjectState) {
    this.#kv = ctx.storage.kv
  }

  /** Returns the time until clients leave, or undefined if the edge is not drained. */
  leaveInMs(): number | undefined {
    const atMs = this.#kv.get<number>(LEAVE_AT)
    return atMs === undefined ? undefined : Math.max(0, atMs - Date.now())
  }

  /** Starts draining. Calling this again does not postpone the time at which clients leave. */
  drain(): number | undefined {
    if (this.leaveInMs() === undefined) {
      this.#kv.put(LEAVE_AT, Date.now() + DRAIN_NOTICE_MS)
    }

    return this.leaveInMs()
  }

  undo(): undefined {
    this.#kv.delete(LEAVE_AT)
  }
}

export const drain: ObjectFeature = { name: 'drain', services: { drain: DrainSwitch } }
