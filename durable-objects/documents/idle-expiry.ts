// Keeps the time at which an unused document is deleted, and sets the object's alarm for it.
// document-log.ts does the deleting. Documents expire only on an *open* edge, which has no logins.

import type { Budget, Payer } from '../../protocol/core/edge/budget/budget.ts'
import { ASSUMED_LIFETIME_DAYS } from '../../protocol/core/edge/budget/limits.ts'
import type { RawValuesOf } from '../../protocol/core/edge/settings/setting-types.ts'
import { DOCUMENT_IDLE_MS } from '../../protocol/documents/limits.ts'
import type { Alarm } from '../core/alarm.ts'

const EXPIRY_KEY = 'expiresAtMs'
/** The value of DOCUMENT_IDLE_MS that disables the deletion of idle documents. */
const NO_EXPIRY = 0
/** With the default settings, this margin lets the stored expiry stand for about two days. */
const MARGIN_FACTOR = 1.01

type ExpiryEnv = RawValuesOf<{ DOCUMENT_IDLE_MS: typeof DOCUMENT_IDLE_MS }>

export class IdleExpiry {
  readonly #ctx: DurableObjectState
  readonly #env: ExpiryEnv
  readonly #alarm: Alarm
  readonly #budget: Budget
  /** True if the newest socket was opened with a login, in which case the document is kept. */
  #edgeHasLogins = false

  constructor(ctx: DurableObjectState, env: ExpiryEnv, alarm: Alarm, budget: Budget) {
    this.#ctx = ctx
    this.#env = env
    this.#alarm = alarm
    this.#budget = budget
  }

  /** Call this for each socket. Only its sockets tell an object whether the edge has logins. */
  recordSocket({ hasLogin }: { readonly hasLogin: boolean }): void {
    this.#edgeHasLogins = hasLogin
  }

  /** Undefined if the document does not expire. */
  get expiresAtMs(): number | undefined {
    return this.#ctx.storage.kv.get<number>(EXPIRY_KEY)
  }

  /** True if the settings turn the deletion of idle documents off. */
  get isDisabled(): boolean {
    return this.#idleMs === NO_EXPIRY
  }

  /**
   * Postpones the deletion of this document. The write is charged to the storage budget, so that
   * one address cannot keep any number of documents alive for free. Storing the first expiry time
   * is included in the cost of creating the document.
   */
  recordUse(payer: Payer): void {
    const { expiresAtMs } = this
    const needsRenewal = expiresAtMs !== undefined && expiresAtMs < Date.now() + this.#idleMs
    if (payer === undefined || !needsRenewal) {
      return this.postpone()
    }

    const cost = { rows: 1, bytes: 0, retentionDays: ASSUMED_LIFETIME_DAYS }
    const postponing = this.#budget.tryToPay(payer, cost).then((isPaid) => {
      if (isPaid) {
        this.postpone()
      }
    })

    this.#ctx.waitUntil(postponing)
  }

  /** Moves the expiry to one idle period from now, or removes it if there must be none. */
  postpone(): void {
    const { kv } = this.#ctx.storage
    const idleMs = this.#idleMs
    const storedExpiryMs = this.expiresAtMs

    const neverExpires = idleMs === NO_EXPIRY || this.#edgeHasLogins
    if (neverExpires) {
      if (storedExpiryMs !== undefined) {
        kv.delete(EXPIRY_KEY)
      }

      return
    }

    if (storedExpiryMs !== undefined && storedExpiryMs >= Date.now() + idleMs) {
      return
    }

    const expiresAtMs = Date.now() + Math.ceil(idleMs * MARGIN_FACTOR)
    kv.put(EXPIRY_KEY, expiresAtMs)
    this.#alarm.noLaterThan(expiresAtMs)
  }

  get #idleMs(): number {
    return DOCUMENT_IDLE_MS.read('DOCUMENT_IDLE_MS', this.#env.DOCUMENT_IDLE_MS)
  }
}
