// The *state row* is a single database row for whatever anonymous clients can make the metrics
// service store: deferred reports, waiting counts and alerts. Cloudflare bills each row that is
// written, so this one is normally written at most once a minute
// (docs/decisions/0023-metrics-and-backups.md). Until it is, a timer keeps the object awake, so
// nothing is lost.
//
// The row consists of *parts*. Each class restores its own part, changes it in place, and then asks
// for a save.

const ROW_KEY = 'backlog'
/**
 * Interval at which the row is saved. The interval cannot be longer, because Cloudflare may
 * evict an object after 70 s without a request, even if a timer is pending.
 */
const SAVE_EVERY_MS = 60_000

interface Part {
  readonly fields: object
  readonly beforeSave: (() => void) | undefined
}

export class StateRow {
  readonly #kv: SyncKvStorage
  /** The row as it was when the object woke up. */
  readonly #loaded: Record<string, unknown>
  readonly #parts: Part[] = []
  /** This class's own part of the row. It is stored, so that the limit survives hibernation. */
  readonly #rateLimit: { nextSaveAtMs: number }
  #isSaveScheduled = false

  constructor(kv: SyncKvStorage) {
    this.#kv = kv
    this.#loaded = kv.get<Record<string, unknown>>(ROW_KEY) ?? {}
    this.#rateLimit = this.restore({ nextSaveAtMs: 0 })
  }

  /**
   * Returns an object with the stored values of these fields, or else their defaults. Every save
   * stores what that object then holds. No two parts may have a field of the same name.
   */
  restore<Fields extends object>(
    defaults: Fields,
    { beforeSave }: { beforeSave?: () => void } = {},
  ): Fields {
    const stored = Object.entries(this.#loaded).filter(([name]) => name in defaults)
    const fields: Fields = { ...defaults, ...Object.fromEntries(stored) }

    this.#parts.push({ fields, beforeSave })
    return fields
  }

  /**
   * Saves the row within a minute. This is rate-limited, so it is safe to call for untrusted
   * requests.
   */
  saveSoon(): void {
    if (this.#isSaveScheduled || this.saveIfDue()) {
      return
    }

    this.#isSaveScheduled = true
    setTimeout(() => {
      this.#isSaveScheduled = false
      this.saveSoon()
    }, this.#rateLimit.nextSaveAtMs - Date.now())
  }

  /**
   * Saves the row if the rate limit allows, and returns whether it was saved. Use this for
   * changes that are safe to lose.
   */
  saveIfDue(): boolean {
    if (Date.now() < this.#rateLimit.nextSaveAtMs) {
      return false
    }

    this.#rateLimit.nextSaveAtMs = Date.now() + SAVE_EVERY_MS
    this.save()
    return true
  }

  /** Saves the row immediately. The caller is responsible for limiting how often this is called. */
  save(): void {
    const row = {}
    for (const { fields, beforeSave } of this.#parts) {
      beforeSave?.()
      Object.assign(row, fields)
    }

    this.#kv.put(ROW_KEY, row)
  }
}
