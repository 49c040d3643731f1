// Stores an identity's device table, in the first of its mailboxes.
// protocol/mail/mailbox/devices.ts has the rules. A removed device stays in the device table,
// marked as removed, until a new device takes over its slot and its mailbox.
//
// Each removed device also has a tombstone, which keeps it from enrolling again. Tombstones have
// rows of their own, because in a list of limited length, later removals would push out an old
// tombstone and so let its device back in.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { NEW_DEVICE_COST, ONE_ROW_COST } from '../../protocol/mail/cost.ts'
import { MAIL_UNREADABLE_IDS_MAX } from '../../protocol/mail/limits.ts'
import {
  activeDevices,
  type DeviceRemoval,
  type DeviceRequest,
  type DeviceSummary,
  type DeviceTable,
  devicesWithMail,
  EMPTY_DEVICE_TABLE,
  type Enrolment,
  enrolDevice,
  markMailboxCleared,
  removeDevice,
  unremovedDevices,
  usesMailbox,
} from '../../protocol/mail/mailbox/devices.ts'
import type { MailboxContext } from './context.ts'

const TABLE_KEY = 'roster'
const UNREADABLE_KEY = 'unreadable'
const REMOVED_PREFIX = 'removed/'

interface Tombstone {
  /**
   * True if the tombstone is kept even when an abandoned mailbox is deleted. That is so if a user
   * has deliberately locked this device out, which may mean that it was stolen.
   */
  readonly outlivesMailbox: boolean
  /** When the removed device had logged in. A later login lets the device enrol again. */
  readonly loggedInAtMs?: number | undefined
}

type Preview = Enrolment & { readonly needsWrite: boolean }

/** Senders see a user as signed out if `removedAtMs` is set. With this value, it is not recent. */
const LONG_AGO_MS = 0

export class DeviceRegistry {
  readonly #kv: DurableObjectStorage['kv']
  readonly #mailbox: MailboxContext

  constructor(mailbox: MailboxContext) {
    this.#kv = mailbox.ctx.storage.kv
    this.#mailbox = mailbox
  }

  get table(): DeviceTable {
    return this.#kv.get<DeviceTable>(TABLE_KEY) ?? EMPTY_DEVICE_TABLE
  }

  /** Everything that senders are told about the identity. */
  listing(): DeviceSummary {
    const hasPrekeys = this.#mailbox.ownerStore.newestHead() !== undefined
    const { table } = this
    const { devices, removedAtMs } = table
    const activeIds = activeDevices(devicesWithMail(table, { hasPrekeys }, Date.now()))

    return { devices, activeIds, removedAtMs, unreadable: this.#unreadable }
  }

  get #unreadable(): string[] {
    return this.#kv.get<string[]>(UNREADABLE_KEY) ?? []
  }

  /** Records the ids of envelopes that one of the devices could not decrypt. */
  async addUnreadable(ids: readonly string[], payer: Payer): Promise<void> {
    if (await this.#mailbox.payments.tryToPay(payer, ONE_ROW_COST)) {
      const all = [...this.#unreadable, ...ids]
      this.#kv.put(UNREADABLE_KEY, all.slice(-MAIL_UNREADABLE_IDS_MAX))
    }
  }

  /** Returns what `enrol` would do, without writing anything. */
  preview(request: DeviceRequest): Preview {
    const tombstone = this.#kv.get<Tombstone>(REMOVED_PREFIX + request.id)
    if (tombstone !== undefined && !hasLoggedInAgain(request, tombstone)) {
      return { kind: 'refused', reason: 'device-removed', needsWrite: false }
    }

    const { table } = this
    const enrolment = enrolDevice(table, request, Date.now())
    const needsWrite = enrolment.kind !== 'refused' && enrolment.table !== table

    return { ...enrolment, needsWrite }
  }

  /** Charges for what the `preview` has found to be necessary, and writes it. */
  async enrol(request: DeviceRequest, preview: Preview, payer: Payer): Promise<Enrolment> {
    const { payments } = this.#mailbox

    // The price of the mailbox includes its first device, which saves a first login one call.
    if (this.table.devices.length === 0) {
      return this.#write(request)
    }

    if (preview.kind !== 'known') {
      await payments.pay(payer, NEW_DEVICE_COST)
      return this.#write(request)
    }

    const storedDevice = this.table.devices[preview.slot]
    const hasNewLogin = storedDevice?.loggedInAtMs !== request.loggedInAtMs
    const isUpdatePaid = preview.needsWrite && (await payments.tryToPay(payer, ONE_ROW_COST))

    // Removing a device ends the login that its entry records, so the entry must have the current
    // login even if the payer cannot afford the update. A known device must always be able to read
    // its mail, so if the allowance is used up, we only skip the update of its last-seen time.
    const mustUpdate = hasNewLogin || preview.isNewToMail
    return isUpdatePaid || mustUpdate ? this.#write(request) : preview
  }

  /** Decides again, because the table may have changed during the payment. */
  #write(request: DeviceRequest): Enrolment {
    const enrolment = this.preview(request)
    if (enrolment.kind !== 'refused' && enrolment.needsWrite) {
      this.#kv.put(TABLE_KEY, enrolment.table)
      this.#kv.delete(REMOVED_PREFIX + request.id)
    }

    return enrolment
  }

  /**
   * Makes an identity that has never had a device look like one whose devices have signed out.
   * Senders then leave mail for the next login, instead of concluding that there is no mailbox.
   */
  markSignedOut(): void {
    const { table } = this
    if (table.devices.length === 0) {
      this.#kv.put(TABLE_KEY, { ...table, removedAtMs: LONG_AGO_MS })
    }
  }

  /** Records that a device's mailbox no longer holds the mail of the device that it replaced. */
  markCleared(id: string): void {
    this.#kv.put(TABLE_KEY, markMailboxCleared(this.table, id))
  }

  /** Removes a device and stores its tombstone. Returns the slot to vacate, if any. */
  remove(removal: DeviceRemoval): number | undefined {
    const { id, removedBy } = removal
    const { table } = this
    const slot = table.devices.findIndex((device) => device.id === id && usesMailbox(table, device))
    const key = REMOVED_PREFIX + id

    // A tombstone that outlives the mailbox must not be overwritten by one that does not, as would
    // happen if the removed device then signed itself out.
    const hasLastingTombstone = this.#kv.get<Tombstone>(key)?.outlivesMailbox
    if (!hasLastingTombstone) {
      const outlivesMailbox = removedBy === 'user-on-other-device'
      this.#kv.put<Tombstone>(key, { outlivesMailbox, loggedInAtMs: findLoginTime(table, id) })
    }

    this.#kv.put(TABLE_KEY, removeDevice(table, removal, Date.now()))
    return slot >= 0 ? slot : undefined
  }

  /** Runs `erase`, which deletes all storage, and then restores the removals that must last. */
  async preserveRemovals(erase: () => Promise<void>): Promise<void> {
    const tombstones = [...this.#kv.list<Tombstone>({ prefix: REMOVED_PREFIX })]

    await erase()

    for (const [key, tombstone] of tombstones) {
      if (tombstone.outlivesMailbox) {
        this.#kv.put(key, tombstone)
      }
    }
  }
}

/** Also finds a device that has lost its slot to another, because the user can still remove it. */
function findLoginTime(table: DeviceTable, id: string): number | undefined {
  return unremovedDevices(table).find((device) => device.id === id)?.loggedInAtMs
}

/**
 * Returns true if the device has logged in since the login that its removal ended. If either time
 * is unknown, the removal stands.
 */
function hasLoggedInAgain(request: DeviceRequest, tombstone: Tombstone): boolean {
  if (request.loggedInAtMs === undefined || tombstone.loggedInAtMs === undefined) {
    return false
  }

  return request.loggedInAtMs > tombstone.loggedInAtMs
}
