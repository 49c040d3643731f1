// Decides when an idle Yjs document is deleted. Documents expire only on an edge without access
// control, where those of anonymous users would otherwise accumulate. server.ts calls
// `startOrRenew` when a client uses such a document, and `handleAlarm` when the object's alarm
// fires.

import { IDLE_DAYS } from '../../../protocol/compat/y-websocket/limits.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'

/**
 * The storage key for the time of the document's last use, which is updated once a day. A document
 * without this key never expires.
 */
const USED_AT_KEY = 'used-at'

export class Expiry {
  readonly #storage: DurableObjectStorage

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  /** Makes the document expire, or records another use if the last one was a day ago or more. */
  startOrRenew(): void {
    const usedAtMs = this.#storage.kv.get<number>(USED_AT_KEY)
    if (usedAtMs === undefined || Date.now() - usedAtMs >= DAY_MS) {
      this.#recordUse()
    }
  }

  cancel(): void {
    this.#storage.kv.delete(USED_AT_KEY)
  }

  /** Decides whether the document has expired. If it may expire later, this sets the next alarm. */
  handleAlarm({ hasClients }: { readonly hasClients: boolean }): 'expired' | 'kept' {
    const usedAtMs = this.#storage.kv.get<number>(USED_AT_KEY)
    if (usedAtMs === undefined) {
      return 'kept'
    }

    if (hasClients) {
      this.#recordUse()
      return 'kept'
    }

    // The last client may have left up to a day after the recorded use.
    const dueAtMs = usedAtMs + (IDLE_DAYS + 1) * DAY_MS
    if (dueAtMs > Date.now()) {
      void this.#storage.setAlarm(dueAtMs)
      return 'kept'
    }

    return 'expired'
  }

  /** Records a use, and sets an alarm for tomorrow to check whether a client is still connected. */
  #recordUse(): void {
    this.#storage.kv.put(USED_AT_KEY, Date.now())
    void this.#storage.setAlarm(Date.now() + DAY_MS)
  }
}
