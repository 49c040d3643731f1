// Decides when a mailbox is abandoned, so that its storage and its metrics can be deleted.

import type { Budget, Payer } from '../../protocol/core/edge/budget/budget.ts'
import { ownerCost } from '../../protocol/mail/cost.ts'
import { MAILBOX_ABANDONED_MS, MAILBOX_VISIT_PRECISION_MS } from '../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName, placeOf } from '../../protocol/mail/mailbox/object-name.ts'
import type { Alarm } from '../core/alarm.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import { storedDevices } from './device-store.ts'

export interface MailboxNamespace {
  getByName(name: string): { opened(): Promise<boolean> }
}

const KEY = 'abandonedAtMs'

export class MailboxExpiry {
  readonly #ctx: DurableObjectState
  readonly #alarm: Alarm
  readonly #mailboxes: MailboxNamespace
  readonly #reporter: MetricsReporter

  constructor(ctx: DurableObjectState, alarm: Alarm, mailboxes: MailboxNamespace, reporter: MetricsReporter) {
    this.#ctx = ctx
    this.#alarm = alarm
    this.#mailboxes = mailboxes
    this.#reporter = reporter
  }

  /**
   * Notes a visit of the owner. A later expiry must be paid for, or an address could keep ever more mailboxes alive for nothing. The
   * first was paid with the mailbox.
   */
  noteVisit(budget: Budget, payer: Payer): void {
    const storedMs = this.#ctx.storage.kv.get<number>(KEY) ?? Number.POSITIVE_INFINITY
    if (payer === undefined || storedMs >= Date.now() + MAILBOX_ABANDONED_MS) return void this.#postpone()
    this.#ctx.waitUntil(budget.tryToPay(payer, ownerCost(1)).then((isPaid) => isPaid && this.#postpone()))
  }

  /** Returns the time from which the mailbox counts as abandoned. */
  #postpone(): number {
    const { kv } = this.#ctx.storage
    const storedMs = kv.get<number>(KEY) ?? 0
    if (storedMs >= Date.now() + MAILBOX_ABANDONED_MS) return storedMs
    const atMs = Date.now() + MAILBOX_ABANDONED_MS + MAILBOX_VISIT_PRECISION_MS
    kv.put(KEY, atMs)
    this.#alarm.noLaterThan(atMs)
    return atMs
  }

  /** Calls `erase` if the mailbox is abandoned, or sets the next alarm. The mailbox must be empty. */
  async check(isInUse: boolean, erase: () => Promise<void>): Promise<void> {
    const atMs = (isInUse ? undefined : this.#ctx.storage.kv.get<number>(KEY)) ?? this.#postpone()
    if (atMs > Date.now()) return this.#alarm.noLaterThan(atMs)
    // No put may be confirmed between this decision and the deletion.
    await this.#ctx.blockConcurrencyWhile(async () => {
      const isReleased = async () => !(await this.#isNeeded()) && this.#reporter.remove().then(() => true)
      if (await isReleased().catch(() => false)) await erase()
      else this.#alarm.noLaterThan(Date.now() + MAILBOX_VISIT_PRECISION_MS)
    })
  }

  /** The first device's mailbox has the device list. Returns true while other devices need it. */
  async #isNeeded(): Promise<boolean> {
    const place = placeOf(this.#ctx.id.name)
    if (place === undefined || this.#ctx.id.name !== mailboxObjectName(place.network, place.id)) return false
    for (let slot = 1; slot < storedDevices(this.#ctx.storage).length; slot++)
      if (await this.#mailboxes.getByName(mailboxObjectName(place.network, place.id, slot)).opened())
        return true
    return false
  }
}
