// Detects abandoned mailboxes, so that their storage and metrics can be deleted. A mailbox stores
// the time at which it will count as abandoned. relay-mailbox.ts calls `noteOwnerSeen` to postpone
// that time whenever the owning device uses the mailbox, and calls `check` from its alarm.

import { DAY_MS } from '../../protocol/core/base/units.ts'
import type { Budget, Payer } from '../../protocol/core/edge/budget/budget.ts'
import { ownerCost } from '../../protocol/mail/cost.ts'
import { mailboxObjectName, parseMailboxName } from '../../protocol/mail/mailbox/devices.ts'
import { MAILBOX_ABANDONED_MS } from '../../protocol/mail/mailbox/limits.ts'
import type { Alarm } from '../core/alarm.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import { DeviceRegistry } from './device-registry.ts'

/**
 * The time of the owner's last connection is stored only to this precision, because each update
 * costs a row write.
 */
const EXPIRY_PRECISION_MS = 7 * DAY_MS

export interface MailboxNamespace {
  getByName(name: string): { acceptsMail(): Promise<boolean> }
}

const EXPIRY_KEY = 'abandonedAtMs'

export class MailboxExpiry {
  readonly #ctx: DurableObjectState
  readonly #alarm: Alarm
  readonly #mailboxes: MailboxNamespace
  readonly #reporter: MetricsReporter

  constructor(
    ctx: DurableObjectState,
    alarm: Alarm,
    mailboxes: MailboxNamespace,
    reporter: MetricsReporter,
  ) {
    this.#ctx = ctx
    this.#alarm = alarm
    this.#mailboxes = mailboxes
    this.#reporter = reporter
  }

  /**
   * Records that the owner has connected. This postpones the deletion of the mailbox. The write is
   * charged to the storage budget, so that one address cannot keep any number of mailboxes alive
   * for free.
   */
  noteOwnerSeen(budget: Budget, payer: Payer): void {
    const storedMs = this.#ctx.storage.kv.get<number>(EXPIRY_KEY)
    const needsRenewal = storedMs !== undefined && storedMs < Date.now() + MAILBOX_ABANDONED_MS

    // There is nothing to charge if the owner has no account to charge, if the stored time is still
    // far enough away, or for the first write, which was paid for when the mailbox was created.
    if (payer === undefined || !needsRenewal) {
      this.#postpone()
      return
    }

    const postponing = budget.tryToPay(payer, ownerCost(1)).then((isPaid) => {
      if (isPaid) {
        this.#postpone()
      }
    })

    this.#ctx.waitUntil(postponing)
  }

  /**
   * Moves the expiry ahead, unless it was moved recently. Returns the time at which the mailbox
   * will count as abandoned.
   */
  #postpone(): number {
    const { kv } = this.#ctx.storage
    const storedMs = kv.get<number>(EXPIRY_KEY) ?? 0
    if (storedMs >= Date.now() + MAILBOX_ABANDONED_MS) {
      return storedMs
    }

    const atMs = Date.now() + MAILBOX_ABANDONED_MS + EXPIRY_PRECISION_MS
    kv.put(EXPIRY_KEY, atMs)
    this.#alarm.noLaterThan(atMs)

    return atMs
  }

  /**
   * Calls `erase` if the mailbox is abandoned. If the mailbox is still needed, this sets the next
   * alarm. Call this only when the mailbox is empty.
   */
  async check(isInUse: boolean, erase: () => Promise<void>): Promise<void> {
    const atMs = isInUse ? this.#postpone() : this.#readOrStartExpiry()
    if (atMs > Date.now()) {
      return this.#alarm.noLaterThan(atMs)
    }

    // Block other requests, so that no mail is accepted between this decision and the deletion.
    await this.#ctx.blockConcurrencyWhile(async () => {
      // If another object cannot be reached, we keep the mailbox and check again later.
      const isRetired = await this.#tryToRetire().catch(() => false)
      if (isRetired) {
        await erase()
      } else {
        this.#alarm.noLaterThan(Date.now() + EXPIRY_PRECISION_MS)
      }
    })
  }

  #readOrStartExpiry(): number {
    return this.#ctx.storage.kv.get<number>(EXPIRY_KEY) ?? this.#postpone()
  }

  /** Removes the mailbox from the metrics. Resolves to false if the mailbox is still needed. */
  async #tryToRetire(): Promise<boolean> {
    if (await this.#isNeededByOtherDevices()) {
      return false
    }

    await this.#reporter.remove()
    return true
  }

  /**
   * Each device of an identity has a mailbox, and the first one also holds the list of devices.
   * Resolves to true if this is the first mailbox and another device's mailbox still exists.
   */
  async #isNeededByOtherDevices(): Promise<boolean> {
    const { name } = this.#ctx.id
    const mailbox = parseMailboxName(name)
    const isFirst = mailbox !== undefined && name === mailboxObjectName(mailbox.network, mailbox.id)
    if (!isFirst) {
      return false
    }

    const { devices } = new DeviceRegistry(this.#ctx.storage).roster
    for (let slot = 1; slot < devices.length; slot++) {
      const other = this.#mailboxes.getByName(mailboxObjectName(mailbox.network, mailbox.id, slot))
      if (await other.acceptsMail()) {
        return true
      }
    }

    return false
  }
}
