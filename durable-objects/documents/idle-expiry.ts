// Keeps the time at which an unused document is deleted, and sets the object's alarm for it.
// document-eraser.ts does the deleting. Documents expire only on an edge without logins.

import type { Budget } from '../../protocol/core/edge/budget/budget.ts'
import { ASSUMED_LIFETIME_DAYS } from '../../protocol/core/edge/budget/limits.ts'
import { isAccount, type Payer } from '../../protocol/core/edge/budget/payer.ts'
import { type RawValuesOf, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { DOCUMENT_IDLE_MS } from '../../protocol/documents/limits.ts'
import type { Alarm } from '../core/alarm.ts'

const EXPIRY_KEY = 'expiresAtMs'
/** The value of DOCUMENT_IDLE_MS that disables the deletion of idle documents. */
const NO_EXPIRY = 0
/** We set the expiry 1% late, so that it is rewritten at most once in 1% of the idle period. */
const MARGIN_FACTOR = 1.01

const SETTINGS = { DOCUMENT_IDLE_MS }
type ExpiryEnv = RawValuesOf<typeof SETTINGS>

export class IdleExpiry {
  readonly #ctx: DurableObjectState
  readonly #env: ExpiryEnv
  readonly #alarm: Alarm
  readonly #budget: Budget
  #edgeHasLogins = false

  constructor(ctx: DurableObjectState, env: ExpiryEnv, alarm: Alarm, budget: Budget) {
    this.#ctx = ctx
    this.#env = env
    this.#alarm = alarm
    this.#budget = budget
  }

  /**
   * Only its sockets tell an object whether the edge has logins. Call this for each new socket, and
   * for each existing one after hibernation.
   */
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
    const mustPay = needsRenewal && isAccount(payer)
    if (!mustPay) {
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
    if (this.isDisabled || this.#edgeHasLogins) {
      this.#clear()
    } else {
      this.#extend()
    }
  }

  #clear(): void {
    if (this.expiresAtMs !== undefined) {
      this.#ctx.storage.kv.delete(EXPIRY_KEY)
    }
  }

  #extend(): void {
    const idleMs = this.#idleMs
    const isLateEnough = (this.expiresAtMs ?? 0) >= Date.now() + idleMs
    if (isLateEnough) {
      return
    }

    const expiresAtMs = Date.now() + Math.ceil(idleMs * MARGIN_FACTOR)
    this.#ctx.storage.kv.put(EXPIRY_KEY, expiresAtMs)
    this.#alarm.noLaterThan(expiresAtMs)
  }

  get #idleMs(): number {
    return readSettings(SETTINGS, this.#env).DOCUMENT_IDLE_MS
  }
}
