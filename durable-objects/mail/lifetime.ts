// Creates a mailbox when its owner first uses it, and deletes it once it is abandoned. A mailbox
// stores the time at which it will count as abandoned, and each use by its owner postpones that.

import { DAY_MS } from '../../protocol/core/base/units.ts'
import { isAccount, type Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { skipIfOverQuota } from '../../protocol/core/edge/allowance/quota.ts'
import { NEW_MAILBOX_COST, ONE_ROW_COST } from '../../protocol/mail/cost.ts'
import { MAILBOX_ABANDONED_MS } from '../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import { logFailure } from '../core/log-failure.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import type { MailboxContext } from './context.ts'
import { DeviceRegistry } from './device-registry.ts'

/** Each update costs a row write, so we set the expiry this much later than necessary. */
const EXPIRY_MARGIN_MS = 7 * DAY_MS
/** How long to wait if an abandoned mailbox cannot be deleted yet. */
const RECHECK_MS = 7 * DAY_MS

const EXPIRY_KEY = 'abandonedAtMs'

export class MailboxLifetime {
  readonly #mailbox: MailboxContext
  readonly #reporter: MetricsReporter
  #creationPayment: Promise<void> | undefined

  constructor(mailbox: MailboxContext, reporter: MetricsReporter) {
    this.#mailbox = mailbox
    this.#reporter = reporter
  }

  /** Any request can start this object, but the mailbox exists only once it has been created. */
  get exists(): boolean {
    return this.#mailbox.ownerStore.opened
  }

  /** Creates the mailbox if it does not exist, and postpones its deletion as abandoned. */
  async createOrKeepAlive(payer: Payer): Promise<void> {
    if (!this.exists) {
      // A new owner's first requests arrive concurrently, and share a single charge.
      this.#creationPayment ??= this.#mailbox.payments.pay(payer, NEW_MAILBOX_COST)
      await this.#creationPayment.finally(() => {
        this.#creationPayment = undefined
      })
    }

    this.noteOwnerSeen(payer)

    // Another of those requests may have created it while we were waiting.
    if (!this.exists) {
      this.#mailbox.ownerStore.open()
      this.#reporter.scheduleReport('prepaid')
    }
  }

  /**
   * Records that the owner has connected. This postpones the deletion of the mailbox. The write is
   * charged to the allowance, so that one address cannot keep any number of mailboxes alive
   * for free.
   */
  noteOwnerSeen(payer: Payer): void {
    const storedMs = this.#mailbox.ctx.storage.kv.get<number>(EXPIRY_KEY)
    if (storedMs !== undefined && isFarEnough(storedMs)) {
      return this.#mailbox.alarm.noLaterThan(storedMs)
    }

    // The first write was paid for when the mailbox was created, and some callers are not charged.
    const isFree = storedMs === undefined || !isAccount(payer)
    if (isFree) {
      return skipIfOverQuota(() => this.#postpone())
    }

    const postponing = this.#mailbox.payments.tryToPay(payer, ONE_ROW_COST).then((isPaid) => {
      if (isPaid) {
        skipIfOverQuota(() => this.#postpone())
      }
    })

    this.#mailbox.ctx.waitUntil(postponing)
  }

  /**
   * Moves the expiry ahead, unless it was moved recently. Returns the time at which the mailbox
   * will count as abandoned.
   */
  #postpone(): number {
    const { kv } = this.#mailbox.ctx.storage
    const storedMs = kv.get<number>(EXPIRY_KEY) ?? 0
    if (isFarEnough(storedMs)) {
      return storedMs
    }

    const atMs = Date.now() + MAILBOX_ABANDONED_MS + EXPIRY_MARGIN_MS
    kv.put(EXPIRY_KEY, atMs)
    this.#mailbox.alarm.noLaterThan(atMs)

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
      return this.#mailbox.alarm.noLaterThan(atMs)
    }

    // Block other requests, so that no mail is accepted between this decision and the deletion.
    await this.#mailbox.ctx.blockConcurrencyWhile(async () => {
      // If another object cannot be reached, we keep the mailbox and check again later.
      const isRetired = await this.#tryToRetire().catch((error) => {
        logFailure('an abandoned mailbox could not be deleted', error)
        return false
      })

      if (isRetired) {
        await erase()
      } else {
        this.#mailbox.alarm.noLaterThan(Date.now() + RECHECK_MS)
      }
    })
  }

  #readOrStartExpiry(): number {
    return this.#mailbox.ctx.storage.kv.get<number>(EXPIRY_KEY) ?? this.#postpone()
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
    const { ctx, name } = this.#mailbox
    if (name === undefined) {
      return false
    }

    const nameOfSlot = (slot: number) => mailboxObjectName(name.network, name.ownerId, slot)
    if (ctx.id.name !== nameOfSlot(0)) {
      return false
    }

    const { devices } = new DeviceRegistry(this.#mailbox).table
    for (let slot = 1; slot < devices.length; slot++) {
      const other = this.#mailbox.env.MAILBOXES.getByName(nameOfSlot(slot))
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
