// The service that stores whether the deployment is being drained.

import {
  DRAIN_NOTICE_MS,
  type DrainService,
} from '../../../../protocol/features/admin/drain/service.ts'
import type { ObjectFeature } from '../../../core/feature.ts'

const LEAVE_AT = 'leaveAtMs'

class DrainSwitch implements DrainService {
  readonly #kv: SyncKvStorage

  constructor(ctx: DurableObjectState) {
    this.#kv = ctx.storage.kv
  }

  leaveInMs(): number | undefined {
    const atMs = this.#kv.get<number>(LEAVE_AT)
    return atMs === undefined ? undefined : Math.max(0, atMs - Date.now())
  }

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
