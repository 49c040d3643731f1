// Detects abandoned mailboxes, so that their storage and metrics can be deleted. A mailbox stores
// the time at which it will count as abandoned. relay-mailbox.ts calls `noteOwnerSeen` to postpone
// that time whenever the owning device uses the mailbox, and calls `eraseIfAbandoned` from its
// alarm.

import { DAY_MS } from '../../protocol/core/base/units.ts'
import { isAccount, type Payer } from '../../protocol/core/edge/allowance/payer.ts'
import type { Payments } from '../../protocol/core/edge/allowance/payments.ts'
import { skipIfOverQuota } from '../../protocol/core/edge/allowance/quota.ts'
import { ONE_ROW_COST } from '../../protocol/mail/cost.ts'
import { MAILBOX_ABANDONED_MS } from '../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName, parseMailboxName } from '../../protocol/mail/mailbox/object-name.ts'
import type { Alarm } from '../core/alarm.ts'
import { logFailure } from '../core/log-failure.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import { DeviceRegistry } from './device-registry.ts'

/** Each update costs a row write, so we set the expiry this much later than necessary. */
const EXPIRY_MARGIN_MS = 7 * DAY_MS
/** How long to wait if an abandoned mailbox cannot be deleted yet. */
const RECHECK_MS = 7 * DAY_MS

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
   * charged to the allowance, so that one address cannot keep any number of mailboxes alive
   * for free.
   */
  noteOwnerSeen(payments: Payments, payer: Payer): void {
    const storedMs = this.#ctx.storage.kv.get<number>(EXPIRY_KEY)
    if (storedMs !== undefined && isFarEnough(storedMs)) {
      return this.#alarm.noLaterThan(storedMs)
    }

    // The first write was paid for when the mailbox was created, and some callers are not charged.
    const isFree = storedMs === undefined || !isAccount(payer)
    if (isFree) {
      return skipIfOverQuota(() => this.#postpone())
    }

    const postponing = payments.tryToPay(payer, ONE_ROW_COST).then((isPaid) => {
      if (isPaid) {
        skipIfOverQuota(() => this.#postpone())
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
    if (isFarEnough(storedMs)) {
      return storedMs
    }

    const atMs = Date.now() + MAILBOX_ABANDONED_MS + EXPIRY_MARGIN_MS
    kv.put(EXPIRY_KEY, atMs)
    this.#alarm.noLaterThan(atMs)

    return atMs
  }

  /**
   * Calls `erase` if the mailbox is abandoned. If the mailbox is still needed, this sets the next
   * alarm. Call this only when the mailbox holds no mail. `hasActivity` says whether it has an open
   * socket or a request in progress, which counts as use.
   */
  async eraseIfAbandoned(
    { hasActivity }: { readonly hasActivity: boolean },
    erase: () => Promise<void>,
  ): Promise<void> {
    const atMs = hasActivity ? this.#postpone() : this.#readOrStartExpiry()
    if (atMs > Date.now()) {
      return this.#alarm.noLaterThan(atMs)
    }

    // Block other requests, so that no mail is accepted between this decision and the deletion.
    await this.#ctx.blockConcurrencyWhile(async () => {
      // If another object cannot be reached, we keep the mailbox and check again later.
      const isRetired = await this.#tryToRetire().catch((error) => {
        logFailure('an abandoned mailbox could not be deleted', error)
        return false
      })

      if (isRetired) {
        await erase()
      } else {
        this.#alarm.noLaterThan(Date.now() + RECHECK_MS)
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
    if (mailbox === undefined) {
      return false
    }

    const nameOfSlot = (slot: number) => mailboxObjectName(mailbox.network, mailbox.ownerId, slot)
    if (name !== nameOfSlot(0)) {
      return false
    }

    const { devices } = new DeviceRegistry(this.#ctx.storage).table
    for (let slot = 1; slot < devices.length; slot++) {
      const other = this.#mailboxes.getByName(nameOfSlot(slot))
      if (await other.acceptsMail()) {
        return true
      }
    }

    return false
  }
}

function isFarEnough(expiryMs: number): boolean {
  return expiryMs >= Date.now() + MAILBOX_ABANDONED_MS
}
