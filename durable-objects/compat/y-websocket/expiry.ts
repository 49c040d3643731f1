// Decides when an idle Yjs document is deleted. Documents expire only on an edge without access
// control, where those of anonymous users would otherwise accumulate. index.ts calls `start` when a
// client uses such a document, and `hasExpired` when the object's alarm fires.

import { IDLE_DAYS } from '../../../protocol/compat/y-websocket/limits.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { RETENTION_DAYS_MAX } from '../../../protocol/core/edge/budget/limits.ts'

/**
 * The storage key for the time of the document's last use, which is updated once a day. A document
 * without this key never expires.
 */
const USED_AT = 'used-at'

export class Expiry {
  readonly #storage: DurableObjectStorage

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  /**
   * Returns the number of days for which the storage budget should count data that is written now.
   */
  retentionDays(expires: boolean): number {
    return expires ? IDLE_DAYS : RETENTION_DAYS_MAX
  }

  /** Makes the document expire, or records another use if the last one was a day ago or more. */
  start(): void {
    const usedAtMs = this.#storage.kv.get<number>(USED_AT)
    if (usedAtMs === undefined || Date.now() - usedAtMs >= DAY_MS) {
      this.#recordUse()
    }
  }

  cancel(): void {
    this.#storage.kv.delete(USED_AT)
  }

  /** Call this when the alarm fires. If the document may expire later, it sets the next alarm. */
  hasExpired(hasClients: boolean): boolean {
    const usedAtMs = this.#storage.kv.get<number>(USED_AT)
    if (usedAtMs === undefined) {
      return false
    }

    // The last client may have left up to a day after the recorded use.
    const dueAtMs = usedAtMs + (IDLE_DAYS + 1) * DAY_MS
    if (hasClients) {
      this.#recordUse()
      return false
    }

    if (dueAtMs > Date.now()) {
      void this.#storage.setAlarm(dueAtMs)
      return false
    }

    return true
  }

  /** Records a use, and sets an alarm for tomorrow to check whether a client is still connected. */
  #recordUse(): void {
    this.#storage.kv.put(USED_AT, Date.now())
    void this.#storage.setAlarm(Date.now() + DAY_MS)
  }
}
