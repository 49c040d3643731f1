// Decides when a document of an open edge is deleted, so that the documents of strangers do not pile up.

import { IDLE_DAYS } from '../../../protocol/compat/y-websocket/limits.ts'
import { KEPT_DAYS_MAX } from '../../../protocol/core/edge/budget/limits.ts'

export interface ExpirySettings {
  readonly Y_WEBSOCKET_IDLE_DAYS?: string | number
}

/** The time of the last use, written once a day. A document without this key never expires. */
const USED_AT = 'used-at'
const DAY_MS = 86_400_000

export class Expiry {
  readonly #storage: DurableObjectStorage
  readonly #settings: ExpirySettings

  constructor(storage: DurableObjectStorage, settings: ExpirySettings) {
    this.#storage = storage
    this.#settings = settings
  }

  /** How long the storage budget counts what is written now. */
  keptDays(expires: boolean): number {
    return (expires && this.#idleDays) || KEPT_DAYS_MAX
  }

  get #idleDays(): number {
    return IDLE_DAYS.read('Y_WEBSOCKET_IDLE_DAYS', this.#settings.Y_WEBSOCKET_IDLE_DAYS)
  }

  start(): void {
    if (Date.now() - (this.#storage.kv.get<number>(USED_AT) ?? 0) >= DAY_MS) this.#recordUse()
  }

  cancel(): void {
    this.#storage.kv.delete(USED_AT)
  }

  /** Call this when the alarm fires. The setting is read each time, so raising it also protects documents that are already stored. */
  hasExpired(hasClients: boolean): boolean {
    const usedAtMs = this.#storage.kv.get<number>(USED_AT)
    const days = this.#idleDays
    if (usedAtMs === undefined || days === 0) return false
    // The last client may have left up to a day after the recorded use.
    const dueAtMs = usedAtMs + (days + 1) * DAY_MS
    if (hasClients) this.#recordUse()
    else if (dueAtMs > Date.now()) void this.#storage.setAlarm(dueAtMs)
    else return true
    return false
  }

  /** Records a use, and sets an alarm for tomorrow to check whether a client is still connected. */
  #recordUse(): void {
    this.#storage.kv.put(USED_AT, Date.now())
    void this.#storage.setAlarm(Date.now() + DAY_MS)
  }
}
